{{- /*
`helm upgrade` runs this first, and changes nothing if it fails. A rolling update with `podManagementPolicy: Parallel` would stop
the pod with the highest number although another one is away, and it ignores the disruption budget.

Only the nodes know who is a member. So the names of the pods that the upgrade would delete lead nowhere in this pod. Then
`health --all`, which asks each member, passes only if none of them is a member any more. This works with the image of any release.

Argo CD renders each sync as an installation, but runs the hooks of upgrades, also before there are nodes. So only an upgrade has this.
*/}}
{{- if .Release.IsUpgrade }}
{{- $name := include "quoral.name" . }}
{{- $mode := include "quoral.mode" . }}
{{- $running := include "quoral.running" . | fromJson }}
{{- /* This pod asks the nodes that run before the upgrade. On the way to "optional" those may speak no TLS yet. */}}
{{- $logsIn := or (eq $mode "required") (and $mode (eq (get $running "mode") "required")) }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-upgrade
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    helm.sh/hook-output-log-policy: hook-failed
    # The ConfigMap gets the new files only after this hook.
    quoral/file: {{ include "quoral.file" (list . 0 1) | toJson }}
spec:
  automountServiceAccountToken: false
  {{- with .Values.serviceAccountName }}
  serviceAccountName: {{ quote . }}
  {{- end }}
  {{- include "quoral.hookPod" . | nindent 2 }}
  {{- with $running.deleted }}
  hostAliases:
    - ip: 127.0.0.1
      hostnames: {{ values . | sortAlpha | toJson }}
  {{- end }}
  containers:
    {{- $checks := dict
      "config" (list "config" "check" "/etc/quoral/quoral.toml")
      "health" (list "--endpoints" (printf "%s:7400" $name) "health" "--all" "--wait" "2m") }}
    {{- range $check, $args := $checks }}
    - name: {{ $check }}
      image: {{ include "quoral.image" $ | quote }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      args: {{ toJson $args }}
      {{- if $logsIn }}
      env:
        {{- include "quoral.keyVariable" $ | nindent 8 }}
      {{- end }}
      {{- include "quoral.hookContainer" $ | nindent 6 }}
      volumeMounts:
        - name: config
          mountPath: /etc/quoral
          readOnly: true
        {{- if $mode }}
        {{- include "quoral.keyMount" $ | nindent 8 }}
        {{- include "quoral.certificateMount" $ | nindent 8 }}
        {{- end }}
    {{- end }}
  volumes:
    - name: config
      downwardAPI:
        items:
          - path: quoral.toml
            fieldRef:
              fieldPath: metadata.annotations['quoral/file']
    {{- if $mode }}
    {{- include "quoral.keyVolume" . | nindent 4 }}
    {{- include "quoral.certificateVolume" . | nindent 4 }}
    {{- end }}
{{- end }}
