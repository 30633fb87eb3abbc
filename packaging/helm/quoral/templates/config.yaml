{{- /* One file for each node. The number of the pod gives its first id. With `rejoin`, a pod without data finds its present one. */}}
{{- $name := include "quoral.name" . }}
{{- $first := int .Values.firstNodes }}
{{- $replicas := int .Values.replicas }}
{{- if lt $replicas (min $first 3) }}
{{- fail (printf "replicas is %d, but the cluster begins with firstNodes = %d. For a smaller cluster set both." $replicas $first) }}
{{- end }}
{{- $mode := include "quoral.mode" . | default "off" }}
{{- $running := include "quoral.runningMode" . }}
{{- if and $running (ne $running $mode) (not (has "optional" (list $running $mode))) }}
{{- fail (printf "security.mode can't go from %q to %q in one upgrade, because old and new pods could not talk. Set security.mode=optional first. If you did not want a change, add --reuse-values" $running $mode) }}
{{- end }}
{{- $prefix := include "quoral.idPrefix" . }}
{{- with lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- if ne $prefix (dig "metadata" "annotations" "quoral/id-prefix" "00000000" .) }}
{{- fail "nodeIdPrefix can't be changed, because the nodes keep their ids. If you did not want a change, add --reuse-values" }}
{{- end }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
  annotations:
    quoral/security: {{ quote $mode }}
    quoral/id-prefix: {{ quote $prefix }}
data:
  {{- range $number := until (max $first $replicas | int) }}
  {{ $name }}-{{ $number }}.toml: |
    {{- include "quoral.file" (list $ $number) | nindent 4 }}
  {{- end }}
