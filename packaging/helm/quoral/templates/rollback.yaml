{{- /*
`helm rollback` renders nothing. It applies what an earlier revision has stored, so it would pass all refusals of an upgrade.

So each revision keeps a file whose name has the values that a rollback must not change. Before a rollback, the hook of the earlier
revision looks for its own file among those of the present one, and fails if it is missing. The image has no shell, so the file is
a configuration that `config check` accepts. The hook asks no node, because a rollback is often needed while nodes are down.

With `automatic`, `kubectl scale` changes the number of pods without a revision. So the hook compares the number that a rollback
would apply with that of the StatefulSet. Otherwise Helm 3 would delete pods, and Helm 4 would stop halfway at a conflict.
*/}}
{{- if include "quoral.canAsk" . }}
{{- $name := include "quoral.name" . }}
{{- $volumes := list (include "quoral.size" .) .Values.storage.className | compact | join "-" | replace "+" "" | trunc 150 }}
{{- $security := include "quoral.mode" . | empty | ternary "off" "on" }}
{{- $replicas := include "quoral.replicas" . }}
{{- $isAutomatic := include "quoral.isAutomatic" . }}
{{- $values := printf "storage-%s_security-%s%s" $volumes $security (empty $isAutomatic | ternary "" "_automatic") }}
{{- /* Revisions of the chart 0.5.0 look for the file with the number, also with `automatic`. */}}
{{- $numbered := printf "replicas-%s_%s" $replicas $values }}
{{- $file := empty $isAutomatic | ternary $numbered $values }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rollback
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
  annotations:
    # The value as it was given, for refusals.yaml.
    quoral/replicas: {{ include "quoral.hasReplicas" . | empty | ternary "" $replicas | quote }}
data:
  {{- range list $numbered $file | uniq }}
  {{ . }}: |
    node = { id = "0000000000000001", name = "unused", data_dir = "/var/lib/quoral/data" }
    bootstrap = { join = ["unused:7401"] }
  {{- end }}
{{- if $isAutomatic }}
---
{{ include "quoral.scaleAccount" (list . (printf "%s-rollback" $name) "pre-rollback") }}
{{- end }}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-rollback
  annotations:
    helm.sh/hook: pre-rollback
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  automountServiceAccountToken: {{ not (empty $isAutomatic) }}
  {{- with empty $isAutomatic | ternary .Values.serviceAccountName (printf "%s-rollback" $name) }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "quoral.hookPod" . | nindent 2 }}
  containers:
    {{- if $isAutomatic }}
    - name: same-number-of-pods
      image: {{ include "quoral.kubectlImage" . | quote }}
      args: ["scale", "statefulset", {{ quote $name }}, "--current-replicas={{ $replicas }}", "--replicas={{ $replicas }}"]
      {{- include "quoral.hookContainer" . | nindent 6 }}
    {{- end }}
    - name: same-values
      image: {{ include "quoral.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["config", "check", "/etc/quoral/a-rollback-must-not-change/{{ $file }}"]
      {{- include "quoral.hookContainer" . | nindent 6 }}
      volumeMounts:
        - name: present
          mountPath: /etc/quoral/a-rollback-must-not-change
          readOnly: true
  volumes:
    - name: present
      configMap:
        name: {{ $name }}-rollback
        optional: true
{{- end }}
