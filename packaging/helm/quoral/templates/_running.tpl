{{/* What Kubernetes says about the release as it runs now. All of it can be read from what older charts have installed, too. */}}

{{/* "true" if Helm can ask Kubernetes. `helm template` and Argo CD can't. */}}
{{- define "quoral.canAsk" -}}
{{- /* Kubernetes answers with a list even if that has no items. */}}
{{- if lookup "v1" "ConfigMap" .Release.Namespace "" }}true{{ end }}
{{- end }}

{{/* "true" if one of the first ten pods has a volume. `helm uninstall` leaves these. */}}
{{- define "quoral.hasClaims" -}}
{{- $found := false }}
{{- range $number := until 10 }}
  {{- $claim := printf "data-%s-%d" (include "quoral.name" $) $number }}
  {{- $found = or $found (lookup "v1" "PersistentVolumeClaim" $.Release.Namespace $claim) }}
{{- end }}
{{- if $found }}true{{ end }}
{{- end }}

{{/* "true" if the release has the ConfigMap of founding.yaml, or gets it now. */}}
{{- define "quoral.hasFounding" -}}
{{- $existing := lookup "v1" "ConfigMap" .Release.Namespace (printf "%s-founding" (include "quoral.name" .)) }}
{{- if or $existing (and .Release.IsInstall (include "quoral.canAsk" .)) }}true{{ end }}
{{- end }}

{{/* "true" if the nodes that run now commit their joins and leaves by themselves. */}}
{{- define "quoral.wasAutomatic" -}}
{{- lookup "v1" "ConfigMap" .Release.Namespace (include "quoral.name" .) | dig "metadata" "annotations" "quoral/automatic" "" }}
{{- end }}

{{/* "true" if they will. Argo CD renders each sync as an installation, so without Kubernetes' word nothing counts as new. */}}
{{- define "quoral.isAutomatic" -}}
{{- $value := .Values.automatic }}
{{- if has $value (list "" nil) }}
  {{- if and .Release.IsInstall (include "quoral.canAsk" .) }}true{{ else }}{{ include "quoral.wasAutomatic" . }}{{ end }}
{{- else if not (has (toString $value) (list "true" "false")) }}
  {{- fail (printf "automatic is %v, must be true or false" $value) }}
{{- else if eq (toString $value) "true" }}true{{ end }}
{{- end }}

{{/* "true" if they may delete the pod and the claim of a dead node. `--reuse-values` does not bring the default of a newer chart. */}}
{{- define "quoral.replacesVolumes" -}}
{{- $value := kindIs "invalid" .Values.replaceVolumes | ternary true .Values.replaceVolumes | toString }}
{{- if not (has $value (list "true" "false")) }}
  {{- fail (printf "replaceVolumes is %v, must be true or false" $value) }}
{{- else if eq $value "true" }}{{ include "quoral.isAutomatic" . }}{{ end }}
{{- end }}

{{/*
The number of pods, or 0 before the first installation. The StatefulSet is missing while volumes are grown, and may be scaled to 0
for maintenance. The files are counted then. An automatic release has spare files, so its volumes are counted.
*/}}
{{- define "quoral.runningPods" -}}
{{- $name := include "quoral.name" . }}
{{- $pods := lookup "apps/v1" "StatefulSet" .Release.Namespace $name | dig "spec" "replicas" 0 | int }}
{{- $files := lookup "v1" "ConfigMap" .Release.Namespace $name | dig "data" dict | len }}
{{- if $pods }}
{{- else if and $files (not (include "quoral.wasAutomatic" .)) }}
  {{- $pods = $files }}
{{- else if include "quoral.isAutomatic" . | default (include "quoral.wasAutomatic" .) }}
  {{- range $number := until 1000 }}
    {{- if eq $number (int $pods) }}
      {{- if lookup "v1" "PersistentVolumeClaim" $.Release.Namespace (printf "data-%s-%d" $name $number) }}
        {{- $pods = add1 $number }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- $pods }}
{{- end }}

{{/*
An object in JSON. It lacks the first three fields if there is no ConfigMap, or if Helm can't ask:

  mode      "off", "optional" or "required"
  idPrefix  as "quoral.idPrefix" gives it
  file      the configuration file of the first pod
  pods      their number
  deleted   for the name of each pod that the new `replicas` would delete, the host name at which clients reach it. Pods are left
            out that are ready, and whose nodes will leave by themselves
*/}}
{{- define "quoral.running" -}}
{{- $name := include "quoral.name" . }}
{{- $config := lookup "v1" "ConfigMap" .Release.Namespace $name }}
{{- $files := $config.data | default dict }}
{{- $pods := include "quoral.runningPods" . | int }}
{{- $isAutomatic := include "quoral.isAutomatic" . }}
{{- $deleted := dict }}
{{- range $number := untilStep (include "quoral.replicas" . | int) $pods 1 }}
  {{- $pod := printf "%s-%d" $name $number }}
  {{- $line := get $files (printf "%s.toml" $pod) | regexFind "(?m)^advertise_client = \"[^:\"]*" }}
  {{- $host := $line | trimPrefix "advertise_client = \"" | trimSuffix "." | lower }}
  {{- $found := lookup "v1" "Pod" $.Release.Namespace $pod }}
  {{- $hasHook := dig "spec" "containers" list $found | toJson | contains "\"pre-stop\"" }}
  {{- $hasTime := gt (dig "spec" "terminationGracePeriodSeconds" 0 $found | int) 120 }}
  {{- if not (and $isAutomatic $hasHook $hasTime (include "quoral.isReady" $found)) }}
    {{- $_ := set $deleted $pod ($host | default (printf "%s.%s-nodes.%s.svc" $pod $name $.Release.Namespace)) }}
  {{- end }}
{{- end }}
{{- $running := dict "pods" $pods "deleted" $deleted }}
{{- with $config }}
  {{- $running = merge $running (dict
    "mode" (dig "metadata" "annotations" "quoral/security" "off" .)
    "idPrefix" (dig "metadata" "annotations" "quoral/id-prefix" "00000000" .)
    "file" (get $files (printf "%s-0.toml" $name))) }}
{{- end }}
{{- toJson $running }}
{{- end }}

{{/* Takes a pod, and gives "true" if it is ready. */}}
{{- define "quoral.isReady" -}}
{{- range dig "status" "conditions" list . }}
  {{- if and (eq .type "Ready") (eq .status "True") }}true{{ end }}
{{- end }}
{{- end }}

{{/* Takes the configuration file of the first pod, and gives in JSON the values in it that the first start has fixed. */}}
{{- define "quoral.founding" -}}
{{- $section := splitList "\n[bootstrap]\n" . | last }}
{{- $values := dict "firstNodes" (regexFindAll "(?m)^  \\{ id = " $section -1 | len | toString) }}
{{- range $key, $default := dict "cluster" "quoral" "partitions" "256" }}
  {{- $start := printf "%s = " $key }}
  {{- $value := regexFind (printf "(?m)^%s.*" $start) $section | trimPrefix $start | trimAll "\"" }}
  {{- $_ := set $values (printf "config.bootstrap.%s" $key) ($value | default $default) }}
{{- end }}
{{- toJson $values }}
{{- end }}
