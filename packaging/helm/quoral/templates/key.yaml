{{- /*
Makes the Secret with the cluster key, before all else and only if there is none. Helm's own functions can't make such a key,
so one container runs `quoral key init`, and another one stores the files. The Secret is no part of the release: `helm uninstall`
leaves it, like the volumes, and the key is in no manifest.
*/}}
{{- if and (include "quoral.mode" .) (not (.Values.security).existingSecret) }}
{{- $secret := include "quoral.secret" . }}
{{- if not (lookup "v1" "Secret" .Release.Namespace $secret) }}
{{- $byHand := printf "quoral key init secrets; kubectl --namespace %s create secret generic %s --from-file=secrets" .Release.Namespace $secret }}
{{- if not (include "quoral.canAsk" .) }}
{{- fail (printf "security.existingSecret is needed, because Helm can't ask Kubernetes whether there is a key already. Run: %s. Then set security.existingSecret=%s" $byHand $secret) }}
{{- end }}
{{- if has (include "quoral.running" . | fromJson).mode (list "optional" "required") }}
{{- fail (printf "the nodes have a key, but there is no Secret %s. A new key would lock out all clients. Restore the Secret, or name it in security.existingSecret" $secret) }}
{{- end }}
{{- $name := printf "%s-key" (include "quoral.name" .) }}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoral.keyHook" (list $name -3) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quoral.keyHook" (list $name -3) | nindent 2 }}
rules:
  # Kubernetes can't limit `create` to one name. This role can't read or change a Secret.
  - apiGroups: [""]
    resources: ["secrets"]
    verbs: ["create"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quoral.keyHook" (list $name -2) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}
subjects:
  - kind: ServiceAccount
    name: {{ $name }}
    namespace: {{ quote .Release.Namespace }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- include "quoral.keyHook" (list $name -1) | nindent 2 }}
spec:
  serviceAccountName: {{ $name }}
  {{- include "quoral.hookPod" . | nindent 2 }}
  initContainers:
    - name: make
      image: {{ include "quoral.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["key", "init", "/new/secrets"]
      {{- include "quoral.hookContainer" . | nindent 6 }}
      volumeMounts:
        - name: new
          mountPath: /new
  containers:
    - name: store
      image: {{ include "quoral.kubectlImage" . | quote }}
      args: ["create", "secret", "generic", {{ quote $secret }}, "--from-file=/new/secrets"]
      {{- include "quoral.hookContainer" . | nindent 6 }}
      volumeMounts:
        - name: new
          mountPath: /new
          readOnly: true
  volumes:
    - name: new
      emptyDir:
        medium: Memory
{{- end }}
{{- end }}
