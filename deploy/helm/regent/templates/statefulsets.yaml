{{- /* One StatefulSet for each host: a node that loses its volume needs a new ID, so an ordinal cannot be the ID. */}}
{{- range include "regent.hosts" $ | fromJsonArray }}
{{- $program := get (include "regent.programs" $ | fromYaml) .program }}
{{- /* With --reuse-values, the values that 1.0.0 did not have are missing. */}}
{{- $values := get $.Values .program | default $.Values.proxy }}
{{- $existing := lookup "apps/v1" "StatefulSet" $.Release.Namespace .name }}
{{- $labels := include "regent.labels" (list $.Release .program .name) }}
---
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ quote .name }}
  labels: {{ $labels }}
spec:
  replicas: 1
  serviceName: {{ quote .name }}
  # A rolling update would restart the pods of all StatefulSets at once.
  updateStrategy: { type: OnDelete }
  selector:
    matchLabels: {{ $labels }}
  template:
    metadata:
      labels: {{ $labels }}
    spec:
      automountServiceAccountToken: false
      # A Service named regent-* would set REGENT_* variables, which override the configuration.
      enableServiceLinks: false
      # For a switchover and a shutdown checkpoint.
      terminationGracePeriodSeconds: 120
      imagePullSecrets: {{ toJson $.Values.imagePullSecrets }}
      tolerations: {{ toJson $.Values.tolerations }}
      nodeSelector: {{ toJson (.nodeSelector | default dict) }}
      {{- with $.Values.priorityClassName }}
      priorityClassName: {{ quote . }}
      {{- end }}
      affinity:
        podAntiAffinity:
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: topology.kubernetes.io/zone
                labelSelector:
                  matchLabels: {{ include "regent.labels" (list $.Release .program) }}
      topologySpreadConstraints:
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          # The first placement decides where the volume is. Later, that may tie the pod to a shared machine.
          whenUnsatisfiable: {{ if $existing }}ScheduleAnyway{{ else }}DoNotSchedule{{ end }}
          nodeTaintsPolicy: Honor
          labelSelector:
            matchLabels: {{ include "regent.labels" (list $.Release .program) }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 5432
        runAsGroup: 5432
        fsGroup: 5432
        # Otherwise each mount makes the data directory group-writable, and PostgreSQL refuses it.
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile: { type: RuntimeDefault }
        {{- if eq .program "dns" }}
        sysctls: [{ name: net.ipv4.ip_unprivileged_port_start, value: "53" }]
        {{- end }}
      containers:
        - name: {{ .program }}
          image: {{ required "set image to the one that you have built: see docs/containers.md" $.Values.image | quote }}
          command: [{{ $program.command }}, --config, /etc/regent/{{ .program }}.toml]
          {{- if eq .program "agent" }}
          env:
            - { name: PGHOST, value: /var/lib/regent/postgres.socket }
          {{- else if eq .program "proxy" }}
          # A draining proxy refuses logins, so the Service has to drop it first.
          lifecycle:
            preStop:
              exec: { command: [sleep, "5"] }
          {{- end }}
          ports:
            {{- range $name, $port := $program.ports }}
            - { name: {{ $name }}, containerPort: {{ $port }} }
            {{- end }}
          # There is no liveness probe: failing it would restart PostgreSQL, and Regent handles a hung process itself.
          readinessProbe:
            {{- if $program.readiness }}
            httpGet: { path: {{ $program.readiness }}, port: http }
            {{- else }}
            tcpSocket: { port: dns }
            {{- end }}
            periodSeconds: 2
          resources: {{ toJson $values.resources }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities: { drop: [ALL] }
          volumeMounts:
            - { name: config, mountPath: /etc/regent, readOnly: true }
            - { name: data, mountPath: {{ $program.volume | default "/var/lib/regent" }} }
            - { name: lease, mountPath: /run/regent }
            - { name: shm, mountPath: /dev/shm }
            - { name: tmp, mountPath: /tmp }
      volumes:
        # PostgreSQL accepts a key that root owns with mode 0640 at most.
        - { name: config, secret: { secretName: {{ quote .name }}, defaultMode: 0440 } }
        - { name: lease, emptyDir: { medium: Memory } }
        - { name: shm, emptyDir: { medium: Memory{{ with $values.sharedMemory }}, sizeLimit: {{ quote . }}{{ end }} } }
        - { name: tmp, emptyDir: {} }
  volumeClaimTemplates:
    - metadata: { name: data }
      spec:
        accessModes: [ReadWriteOnce]
        {{- with $.Values.storageClass }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests: { storage: {{ quote $values.storage }} }
{{- end }}
