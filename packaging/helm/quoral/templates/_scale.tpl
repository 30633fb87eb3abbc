{{/* What the hooks need that run `kubectl scale`. scale.yaml and rollback.yaml say why they do. */}}

{{/* The metadata of an object of such a hook. Takes a list of its name, the event, and its weight: low weights come first. */}}
{{- define "quoral.scaleHook" -}}
name: {{ index . 0 }}
annotations:
  helm.sh/hook: {{ index . 1 }}
  helm.sh/hook-weight: {{ index . 2 | quote }}
  helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}

{{/* An account that may scale the nodes, and exists only during a hook. Takes a list of the chart's context, its name, and the event. */}}
{{- define "quoral.scaleAccount" -}}
{{- $root := index . 0 }}
{{- $account := index . 1 }}
{{- $event := index . 2 -}}
apiVersion: v1
kind: ServiceAccount
metadata:
  {{- include "quoral.scaleHook" (list $account $event -2) | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  {{- include "quoral.scaleHook" (list $account $event -2) | nindent 2 }}
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets"]
    resourceNames: [{{ include "quoral.name" $root | quote }}]
    verbs: ["get"]
  - apiGroups: ["apps"]
    resources: ["statefulsets/scale"]
    resourceNames: [{{ include "quoral.name" $root | quote }}]
    verbs: ["get", "patch", "update"]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  {{- include "quoral.scaleHook" (list $account $event -1) | nindent 2 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $account }}
subjects:
  - kind: ServiceAccount
    name: {{ $account }}
    namespace: {{ quote $root.Release.Namespace }}
{{- end }}

{{- define "quoral.kubectlImage" -}}
{{ (.Values.security).kubectlImage | default "rancher/kubectl:v1.33.5" }}
{{- end }}
