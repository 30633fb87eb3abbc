{{/* The values that are numbers. Helm's `int` takes a mistake for 0, and Kubernetes would notice one only halfway through an upgrade. */}}

{{/* Takes a list of the value's name, the value, and its lowest and highest number. */}}
{{- define "quoral.whole" -}}
{{- $text := index . 1 | toJson | trimAll "\"" }}
{{- if or (not (regexMatch "^[0-9]{1,9}$" $text)) (lt (atoi $text) (index . 2)) (gt (atoi $text) (index . 3)) }}
  {{- fail (printf "%s is %s, must be a whole number from %d to %d" (index . 0) $text (index . 2) (index . 3)) }}
{{- end }}
{{- atoi $text }}
{{- end }}

{{/* The number that a quantity of Kubernetes stands for, such as 10Gi or 500m. Takes a list of the value's name and the value. */}}
{{- define "quoral.amount" -}}
{{- $text := index . 1 | toString }}
{{- $number := regexFind "^\\+?([0-9]+\\.?[0-9]*|\\.[0-9]+)([eE][+-]?[0-9]+)?" $text }}
{{- $units := dict "n" 1e-9 "u" 1e-6 "m" 1e-3 "" 1 "k" 1e3 "M" 1e6 "G" 1e9 "T" 1e12 "P" 1e15 "E" 1e18
  "Ki" 0x1p10 "Mi" 0x1p20 "Gi" 0x1p30 "Ti" 0x1p40 "Pi" 0x1p50 "Ei" 0x1p60 }}
{{- $unit := get $units (trimPrefix $number $text) }}
{{- if not (and $number $unit) }}
  {{- fail (printf "%s is %s, must be a quantity of Kubernetes, such as 2 or 10Gi" (index . 0) $text) }}
{{- end }}
{{- mulf $number $unit }}
{{- end }}

{{- define "quoral.firstNodes" -}}
{{ include "quoral.whole" (list "firstNodes" .Values.firstNodes 1 1000) }}
{{- end }}

{{/* "true" if the operator has set `replicas`. */}}
{{- define "quoral.hasReplicas" -}}
{{- if not (has .Values.replicas (list "" nil)) }}true{{ end }}
{{- end }}

{{- define "quoral.replicas" -}}
{{- if include "quoral.hasReplicas" . }}
  {{- include "quoral.whole" (list "replicas" .Values.replicas 1 1000) }}
{{- else if include "quoral.isAutomatic" . }}
  {{- include "quoral.runningPods" . | int | default 3 }}
{{- else }}
  {{- 3 }}
{{- end }}
{{- end }}

{{- define "quoral.stopWait" -}}
{{- /* `helm upgrade --reuse-values` does not bring the defaults of a newer chart. */}}
{{- $seconds := hasKey .Values "stopWaitSeconds" | ternary .Values.stopWaitSeconds 3600 }}
{{- include "quoral.whole" (list "stopWaitSeconds" ($seconds | default 0) 0 999999999) }}
{{- end }}

{{/* The first 8 hex digits of the ids of all nodes. */}}
{{- define "quoral.idPrefix" -}}
{{- include "quoral.whole" (list "nodeIdPrefix" (.Values.nodeIdPrefix | default 0) 0 999999999) | atoi | printf "%08x" }}
{{- end }}

{{- define "quoral.size" -}}
{{- if eq (include "quoral.amount" (list "storage.size" .Values.storage.size)) "0" }}
  {{- fail "storage.size must be more than 0" }}
{{- end }}
{{- .Values.storage.size }}
{{- end }}

{{/* The requests and limits of a node. */}}
{{- define "quoral.resources" -}}
{{- $resources := .Values.resources | default dict }}
{{- $amounts := dict }}
{{- range $kind := list "requests" "limits" }}
  {{- range $resource, $quantity := get $resources $kind | default dict }}
    {{- if $quantity }}
      {{- $path := printf "resources.%s.%s" $kind $resource }}
      {{- $amount := include "quoral.amount" (list $path $quantity) | float64 }}
      {{- if lt $amount (get $amounts $resource | float64) }}
        {{- fail (printf "%s is %v, must be at least the request of %v" $path $quantity (get $resources.requests $resource)) }}
      {{- end }}
      {{- $_ := set $amounts $resource $amount }}
    {{- end }}
  {{- end }}
{{- end }}
{{- toYaml .Values.resources }}
{{- end }}
