{{- /*
Helm 4 applies objects on the server. After `kubectl scale`, the number of pods belongs to kubectl there, and an upgrade to another
number would fail with a conflict, after it has changed other objects. Two owners may agree on a number, so this hook sets it first.
It runs after the checks of upgrade.yaml.

The StatefulSet can't simply leave the number out: it would begin with one pod, and Helm 3 would take a running one back to that.
*/}}
{{- $name := include "quoral.name" . }}
{{- $replicas := include "quoral.replicas" . }}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- $isApplied := false }}
{{- $isScaled := false }}
{{- range dig "metadata" "managedFields" list $nodes }}
  {{- if eq .operation "Apply" }}
    {{- $isApplied = true }}
  {{- else if hasKey (dig "fieldsV1" "f:spec" dict .) "f:replicas" }}
    {{- $isScaled = true }}
  {{- end }}
{{- end }}
{{- if and .Release.IsUpgrade $isApplied $isScaled (ne (dig "spec" "replicas" 0 $nodes | toString) $replicas) }}
{{- $hook := printf "%s-scale" $name }}
{{ include "quoral.scaleAccount" (list . $hook "pre-upgrade") }}
---
apiVersion: v1
kind: Pod
metadata:
  {{- include "quoral.scaleHook" (list $hook "pre-upgrade" 1) | nindent 2 }}
    helm.sh/hook-output-log-policy: hook-failed
spec:
  serviceAccountName: {{ $hook }}
  {{- include "quoral.hookPod" . | nindent 2 }}
  containers:
    - name: scale
      image: {{ include "quoral.kubectlImage" . | quote }}
      args: ["scale", "statefulset", {{ quote $name }}, "--replicas={{ $replicas }}"]
      {{- include "quoral.hookContainer" . | nindent 6 }}
{{- end }}
