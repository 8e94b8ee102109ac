# Required: the image that you have built from deploy/container/Containerfile and pushed.
image: ""
imagePullSecrets: []
nodeSelector: {}
tolerations: []
resources:
  requests: { cpu: 50m, memory: 64Mi }
