{{- /* One file for each node. The number of the pod gives its first id. With `rejoin`, a pod without data finds its present one. */}}
{{- $name := include "quoral.name" . }}
{{- $first := include "quoral.firstNodes" . | int }}
{{- $replicas := include "quoral.replicas" . | int }}
{{- if lt $replicas (min $first 3) }}
{{- fail (printf "replicas is %d, but the cluster begins with firstNodes = %d. For a smaller cluster set both." $replicas $first) }}
{{- end }}
{{- $mode := include "quoral.mode" . | default "off" }}
{{- $isAutomatic := include "quoral.isAutomatic" . }}
{{- /*
`kubectl scale` adds pods without asking Helm, so their files must be there already. These spare files get only the room that is left.
A ConfigMap takes 1 MiB. The output of `helm template` may go to `kubectl apply`, which copies it into an annotation of at most 256 KiB.
*/}}
{{- $needed := max $first $replicas }}
{{- $files := max $needed (empty $isAutomatic | ternary 0 100) | int }}
{{- $room := include "quoral.canAsk" . | empty | ternary 250000 1000000 }}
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
  {{- $key := printf "%s-%d.toml" $name $number }}
  {{- $file := include "quoral.file" (list $ $number $files) }}
  {{- $room = dict $key $file | toJson | len | sub $room }}
  {{- if or (lt $number $needed) (ge $room 0) }}
  {{ $key }}: |
    {{- $file | nindent 4 }}
  {{- end }}
  {{- end }}
