{{- /*
`helm rollback` renders nothing. It applies what an earlier revision has stored, so it would pass all refusals of an upgrade.

So each revision keeps a file whose name has the values that a rollback must not change. Before a rollback, the hook of the earlier
revision looks for its own file among those of the present one, and fails if it is missing. The image has no shell, so the file is
a configuration that `config check` accepts. The hook asks no node, because a rollback is often needed while nodes are down.
*/}}
{{- if include "quoral.canAsk" . }}
{{- $name := include "quoral.name" . }}
{{- $volumes := list (include "quoral.size" .) .Values.storage.className | compact | join "-" | replace "+" "" | trunc 150 }}
{{- $security := include "quoral.mode" . | empty | ternary "off" "on" }}
{{- $file := printf "replicas-%s_storage-%s_security-%s" (include "quoral.replicas" .) $volumes $security }}
{{- if include "quoral.isAutomatic" . }}
  {{- $file = printf "%s_automatic" $file }}
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-rollback
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
data:
  {{ $file }}: |
    node = { id = "0000000000000001", name = "unused", data_dir = "/var/lib/quoral/data" }
    bootstrap = { join = ["unused:7401"] }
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
  automountServiceAccountToken: false
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "quoral.hookPod" . | nindent 2 }}
  containers:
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
