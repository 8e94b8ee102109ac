{{- $counts := dict }}
{{- range include "regent.hosts" $ | fromJsonArray }}{{ $counts = set $counts .program (add1 (get $counts .program)) }}{{ end }}
{{- range $program, $count := $counts }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ $.Release.Name }}-{{ $program }}
spec:
  {{- /* maxUnavailable would not count a StatefulSet whose only pod is gone. */}}
  minAvailable: {{ sub $count 1 }}
  {{- if eq $program "purge" }}
  # One unreachable cache makes all purgers unready.
  unhealthyPodEvictionPolicy: AlwaysAllow
  {{- end }}
  selector:
    matchLabels: {{ include "regent.labels" (list $.Release $program) }}
{{- end }}
