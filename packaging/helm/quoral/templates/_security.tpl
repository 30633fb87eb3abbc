{{/*
"optional" or "required", or nothing for an open cluster. The result is kept in the context, because it may take several
requests to Kubernetes, and the file of each pod needs it.
*/}}
{{- define "quoral.mode" -}}
{{- if not (hasKey . "quoralMode") }}
  {{- $_ := set . "quoralMode" (include "quoral.checkedMode" .) }}
{{- end }}
{{- get . "quoralMode" }}
{{- end }}

{{/* The mode if the values name none: that of the nodes that run, and "required" for a new cluster. */}}
{{- define "quoral.defaultMode" -}}
{{- $name := include "quoral.name" . }}
{{- $config := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $nodes := lookup "apps/v1" "StatefulSet" .Release.Namespace $name }}
{{- if $config }}
  {{- dig "metadata" "annotations" "quoral/security" "off" $config }}
{{- else if $nodes }}
  {{- dig "spec" "template" "metadata" "annotations" "quoral/security" `["off"]` $nodes | fromJsonArray | first }}
{{- else if or (.Values.security).existingSecret (lookup "v1" "Secret" .Release.Namespace (include "quoral.secret" .)) }}
  {{- "required" }}
{{- else if not (include "quoral.canAsk" .) }}
  {{- fail "security.mode is needed, because Helm can't ask Kubernetes whether the cluster is new. Set it to \"required\", or to \"off\" for a cluster that is open to everyone who reaches a pod" }}
{{- else if include "quoral.hasClaims" . }}
  {{- fail "security.mode is needed, because an earlier installation has left volumes, but no key. Set it to \"off\" if that cluster was open" }}
{{- else }}
  {{- "required" }}
{{- end }}
{{- end }}

{{- define "quoral.checkedMode" -}}
{{- /* `helm upgrade --reuse-values` may bring no value `security`. YAML reads `off` without quotes as false. */}}
{{- $mode := (.Values.security).mode }}
{{- if has $mode (list "" nil) }}
  {{- $mode = include "quoral.defaultMode" . }}
{{- end }}
{{- $mode = $mode | default "off" | toString }}
{{- if not (has $mode (list "off" "optional" "required")) }}
  {{- fail (printf "security.mode is %q, must be \"off\", \"optional\" or \"required\"" $mode) }}
{{- else if ne $mode "off" }}
  {{- $mode }}
{{- else }}
  {{- range $value := list "existingSecret" "certificateSecret" }}
    {{- if get ($.Values.security | default dict) $value }}
      {{- fail (printf "security.%s has no effect while security.mode is \"off\": set security.mode=required" $value) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{- define "quoral.secret" -}}
{{ (.Values.security).existingSecret | default (printf "%s-key" (include "quoral.name" .)) }}
{{- end }}

{{- define "quoral.keyFile" -}}
/etc/quoral-key/cluster.key
{{- end }}

{{/* With this variable, commands in the container log in as an administrator. A node ignores it. */}}
{{- define "quoral.keyVariable" -}}
- name: QUORAL_KEY_FILE
  value: {{ include "quoral.keyFile" . }}
{{- end }}

{{/* A mount with `subPath` would not get a new key. */}}
{{- define "quoral.keyMount" -}}
- name: key
  mountPath: {{ include "quoral.keyFile" . | dir }}
  readOnly: true
{{- end }}

{{/* The file belongs to root, so the pod reads it through its `fsGroup`. Quoral refuses a key that others can read. */}}
{{- define "quoral.keyVolume" -}}
- name: key
  secret:
    secretName: {{ include "quoral.secret" . | quote }}
    defaultMode: 0440
{{- end }}

{{- define "quoral.certificateMount" -}}
{{- if .Values.security.certificateSecret -}}
- name: certificate
  mountPath: /etc/quoral-tls
  readOnly: true
{{- end }}
{{- end }}

{{- define "quoral.certificateVolume" -}}
{{- with .Values.security.certificateSecret -}}
- name: certificate
  secret:
    secretName: {{ quote . }}
    defaultMode: 0440
{{- end }}
{{- end }}
