{{- /* One file for each node. The number of the pod gives its first id. With `rejoin`, a pod without data finds its present one. */}}
{{- $name := include "quoral.name" . }}
{{- $first := include "quoral.firstNodes" . | int }}
{{- $replicas := include "quoral.replicas" . | int }}
{{- if lt $replicas (min $first 3) }}
{{- fail (printf "replicas is %d, but the cluster begins with firstNodes = %d. For a smaller cluster set both." $replicas $first) }}
{{- end }}
{{- $mode := include "quoral.mode" . | default "off" }}
{{- $isAutomatic := include "quoral.isAutomatic" . }}
{{- /* `kubectl scale` adds pods without asking Helm, so their files must be there already. */}}
{{- $files := max $first $replicas (empty $isAutomatic | ternary 0 100) | int }}
{{- $prefix := include "quoral.idPrefix" . }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
  annotations:
    quoral/security: {{ quote $mode }}
    quoral/id-prefix: {{ quote $prefix }}
    {{- if $isAutomatic }}
    quoral/automatic: "true"
    {{- end }}
data:
  {{- range $number := until $files }}
  {{ $name }}-{{ $number }}.toml: |
    {{- include "quoral.file" (list $ $number $files) | nindent 4 }}
  {{- end }}
