# Required: the image that you have built from deploy/container/Containerfile and pushed.
image: ""
imagePullSecrets: []

# The hosts of the cluster file that run in this Kubernetes cluster. Each gets a pod, a volume and a Service of its
# name, and needs a Secret of its name with the files from `regent init`. Add a `nodeSelector` to each, such as
# { topology.kubernetes.io/zone: us-east-1a }, so that Regent's regions are real failure domains.
hosts:
  - { name: node-1, program: node }
  - { name: node-2, program: node }
  - { name: node-3, program: node }
  - { name: db-a, program: agent }
  - { name: db-b, program: agent }
  - { name: db-c, program: agent }
  - { name: proxy-a, program: proxy }
  # An optional host is left out if the first host has a Secret and it has none, as with the cluster file of 1.0.0.
  - { name: proxy-b, program: proxy, optional: true }
  - { name: proxy-c, program: proxy, optional: true }

# Empty for the default class.
storageClass: ""
tolerations: []
# A class above that of the applications keeps them from preempting their database.
priorityClassName: ""

node:
  storage: 2Gi
  resources:
    requests: { cpu: 250m, memory: 256Mi }

agent:
  # Leave room for two copies: a data directory is moved aside only when its replacement is complete.
  storage: 20Gi
  # The size of /dev/shm, such as 1Gi. A parallel query that needs more then fails, instead of exhausting the pod's memory.
  sharedMemory: ""
  # Set no CPU limit. When queries use up the quota, the kernel stops the whole container, agent included. The
  # lease then expires, and a load spike becomes a failover.
  resources:
    requests: { cpu: "1", memory: 2Gi }

proxy:
  storage: 1Gi
  resources:
    requests: { cpu: 250m, memory: 256Mi }

dns:
  storage: 1Gi
  resources:
    requests: { cpu: 100m, memory: 256Mi }

purge:
  storage: 1Gi
  resources:
    requests: { cpu: 100m, memory: 256Mi }
