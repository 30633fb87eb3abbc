{{- /*
A pod has no place that outlasts its volume, so it founds a cluster only on request. Otherwise the first pods would found a second
one after losing their volumes. Kubernetes reads the request from this ConfigMap at each start of a container.

An installation that finds no volumes makes the request. Its last hooks wait until the cluster serves, and withdraw the request.
If they fail, the next upgrade withdraws it after its check. `helm template` gets none of this, because its output is applied at once.
*/}}
{{- if include "quoral.hasFounding" . }}
{{- $name := include "quoral.name" . }}
{{- $mode := include "quoral.mode" . }}
{{- if .Release.IsInstall }}
{{- if not (include "quoral.hasClaims" .) }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  annotations:
    helm.sh/hook: pre-install
data:
  newCluster: "true"
---
{{- end }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-founding
  annotations:
    helm.sh/hook: post-install
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
spec:
  automountServiceAccountToken: false
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "quoral.hookPod" . | nindent 2 }}
  containers:
    - name: health
      image: {{ include "quoral.image" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy }}
      args: ["--endpoints", "{{ $name }}:7400", "health", "--wait", "1h"]
      {{- include "quoral.hookContainer" . | nindent 6 }}
  {{- if $mode }}
      env:
        {{- include "quoral.keyVariable" . | nindent 8 }}
      volumeMounts:
        {{- include "quoral.keyMount" . | nindent 8 }}
  volumes:
    {{- include "quoral.keyVolume" . | nindent 4 }}
  {{- end }}
---
{{- end }}
apiVersion: v1
kind: ConfigMap
metadata:
  name: {{ $name }}-founding
  annotations:
    helm.sh/hook: post-install,pre-upgrade
    helm.sh/hook-weight: "1"
{{- end }}
