# The names are fixed, so a namespace cannot get two operators.
apiVersion: apps/v1
kind: Deployment
metadata:
  name: regent-operator
  labels: { app.kubernetes.io/name: regent-operator }
spec:
  replicas: 1
  strategy: { type: Recreate }
  selector:
    matchLabels: { app.kubernetes.io/name: regent-operator }
  template:
    metadata:
      labels: { app.kubernetes.io/name: regent-operator }
    spec:
      serviceAccountName: regent-operator
      enableServiceLinks: false
      imagePullSecrets: {{ toJson .Values.imagePullSecrets }}
      nodeSelector: {{ toJson .Values.nodeSelector }}
      tolerations: {{ toJson .Values.tolerations }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 5432
        runAsGroup: 5432
        seccompProfile: { type: RuntimeDefault }
      containers:
        - name: operator
          image: {{ required "set image to the one that you have built: see docs/kubernetes.md" .Values.image | quote }}
          command: [regent-operator]
          resources: {{ toJson .Values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: tmp, mountPath: /tmp }
      volumes:
        # It holds keys.
        - { name: tmp, emptyDir: { medium: Memory } }
