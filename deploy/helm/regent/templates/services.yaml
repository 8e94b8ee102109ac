{{- $programs := include "regent.programs" $ | fromYaml }}
{{- $hasProxy := false }}
{{- range include "regent.hosts" $ | fromJsonArray }}
{{- $hasProxy = or $hasProxy (eq .program "proxy") }}
{{- $labels := include "regent.labels" (list $.Release .program .name) }}
---
apiVersion: v1
kind: Service
metadata:
  name: {{ quote .name }}
  labels: {{ $labels }}
spec:
  selector: {{ $labels }}
  # Nodes and instances become ready only after they have reached each other. A proxy that is not ready may still
  # commit, and its peers would take a refused connection to mean that it has stopped.
  publishNotReadyAddresses: true
  ports:
    {{- range $name, $port := (get $programs .program).ports }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
    {{- if eq .program "dns" }}
    - { name: dns-udp, port: 53, protocol: UDP }
    {{- end }}
{{- end }}
{{- /* An upgrade must not fail because the name is taken: by a host, another release or a Service of the user's own. */}}
{{- $name := "proxy" }}
{{- $existing := lookup "v1" "Service" .Release.Namespace $name }}
{{- $isFree := or (not $existing) (eq (dig "metadata" "annotations" "meta.helm.sh/release-name" "" $existing) .Release.Name) }}
{{- range .Values.hosts }}{{ if eq .name $name }}{{ $isFree = false }}{{ end }}{{ end }}
{{- if and $hasProxy $isFree }}
{{- $labels := include "regent.labels" (list .Release "proxy") }}
---
# For applications: all proxies that are ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels: {{ $labels }}
spec:
  selector: {{ $labels }}
  # A client sees its own writes even if the proxies are not peers.
  sessionAffinity: ClientIP
  ports:
    {{- range $name, $port := omit $programs.proxy.ports "http" }}
    - { name: {{ $name }}, port: {{ $port }} }
    {{- end }}
{{- end }}
