{{- /* A pod that is told to stop reads the number of pods, to tell a scale-down from a restart. */}}
{{- if include "quoral.isAutomatic" . }}
{{- $name := include "quoral.name" . }}
{{- if not .Values.serviceAccountName }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
---
{{- end }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
rules:
  - apiGroups: ["apps"]
    resources: ["statefulsets/scale"]
    resourceNames: [{{ quote $name }}]
    verbs: ["get"]
  {{- if include "quoral.replacesVolumes" . }}
  {{- /* These are for `quoral cluster refill-pod`. As for the files of the pods, `kubectl scale` needs spare names. */}}
  {{- range $resource, $prefix := dict "pods" "" "persistentvolumeclaims" "data-" }}
  - apiGroups: [""]
    resources: [{{ quote $resource }}]
    verbs: ["get", "delete"]
    resourceNames:
      {{- range until (max 100 (include "quoral.replicas" $) | int) }}
      - {{ $prefix }}{{ $name }}-{{ . }}
      {{- end }}
  {{- end }}
  {{- end }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
roleRef:
  apiGroup: rbac.authorization.k8s.io
  kind: Role
  name: {{ $name }}-nodes
subjects:
  - kind: ServiceAccount
    name: {{ .Values.serviceAccountName | default (printf "%s-nodes" $name) | quote }}
    namespace: {{ quote .Release.Namespace }}
{{- end }}
