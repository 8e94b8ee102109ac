{{- define "regent.programs" -}}
node:
  command: regentd
  readiness: /readiness
  ports: { grpc: 7400, http: 7408 }
agent:
  command: regent-agent
  readiness: /readiness
  ports: { postgres: 5432, http: 8008 }
proxy:
  command: regent-proxy
  readiness: /healthz
  ports: { strong: 6432, causal: 6433, eventual: 6434, home: 6435, group: 6436, http: 6480 }
dns:
  # Its /healthz fails while any one name is down, which is no reason to stop answering for the others.
  command: regent-dns
  volume: /var/lib/regent/dns
  ports: { dns: 53, http: 6482 }
purge:
  command: regent-purge
  readiness: /healthz
  ports: { http: 6481 }
{{- end }}

{{/*
The hosts to run, as JSON. An optional host is left out if the cluster file evidently lacks it: another host has a Secret,
and it has none. Its pod could never start, and would use up the disruption budget.
*/}}
{{- define "regent.hosts" -}}
{{- $namespace := .Release.Namespace -}}
{{- $hosts := list -}}
{{- range .Values.hosts -}}
{{- if or (not .optional) (lookup "v1" "Secret" $namespace .name) (lookup "apps/v1" "StatefulSet" $namespace .name)
    (not (lookup "v1" "Secret" $namespace (first $.Values.hosts).name)) -}}
{{- $hosts = append $hosts . -}}
{{- end -}}
{{- end -}}
{{- toJson $hosts -}}
{{- end }}

{{/* Arguments: the release, a program, and optionally a host. */}}
{{- define "regent.labels" -}}
{{- $labels := dict "app.kubernetes.io/name" "regent" "app.kubernetes.io/instance" (index . 0).Name "app.kubernetes.io/component" (index . 1) -}}
{{- if eq (len .) 3 }}{{ $labels = set $labels "regent/host" (index . 2) }}{{ end -}}
{{- toJson $labels -}}
{{- end }}
