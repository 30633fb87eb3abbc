{{/* Fails if the value `config` sets something with which the pods can't work. The nodes check all other keys and values. */}}
{{- define "quoral.checkConfig" -}}
{{- $config := .Values.config | default dict }}
{{- if kindIs "string" $config }}
  {{- with regexFind "(?m)^\\s*\\[\\s*(node|listen|bootstrap)\\s*\\]" $config }}
    {{- fail (printf "config: as a text it can't have the section %s. Write it as a map, as values.yaml shows" (trim .)) }}
  {{- end }}
  {{- if and (include "quoral.mode" .) (regexMatch "(?m)^\\s*\\[\\s*security\\s*\\]" $config) }}
    {{- fail "config: as a text it can't have the section [security]. Write it as a map, as values.yaml shows" }}
  {{- end }}
{{- else if not (kindIs "map" $config) }}
  {{- fail "config: must be a map of sections, as values.yaml shows" }}
{{- else }}
  {{- $owned := list "node.id" "node.name" "node.data_dir" "listen.advertise_peer" "bootstrap.nodes" "bootstrap.join" "bootstrap.rejoin" }}
  {{- $ports := dict "listen.client" ":7400" "listen.peer" ":7401" "listen.http" ":7402" "redis.listen" ":6379" "dynamodb.listen" ":8000" }}
  {{- range $section, $keys := $config }}
    {{- if not (or (kindIs "map" $keys) (kindIs "invalid" $keys)) }}
      {{- fail (printf "config.%s: must be a section with keys, as values.yaml shows" $section) }}
    {{- end }}
    {{- range $key, $value := $keys }}
      {{- $path := printf "%s.%s" $section $key }}
      {{- if kindIs "invalid" $value }}
      {{- else if has $path $owned }}
        {{- fail (printf "config.%s: can't be set, because it tells the pods and their volumes apart. The chart sets it" $path) }}
      {{- else if has $path (list "security.key_file" "security.mode" "security.names") }}
        {{- fail (printf "config.%s: can't be set. Use the value `security`, as values.yaml shows" $path) }}
      {{- else if eq $path "cluster.automatic" }}
        {{- fail "config.cluster.automatic: can't be set. Use the value `automatic`, which also gives the pods their hook" }}
      {{- else if and ($.Values.security).certificateSecret (has $path (list "security.cert_file" "security.cert_key_file")) }}
        {{- fail (printf "config.%s: can't be set together with security.certificateSecret" $path) }}
      {{- else if kindIs "map" $value }}
        {{- fail (printf "config.%s: must be a text, a number, true, false or a list" $path) }}
      {{- else if not (hasSuffix (get $ports $path) (toString $value)) }}
        {{- fail (printf "config.%s: must end with %s, the port of the services and probes" $path (get $ports $path)) }}
      {{- else if and (eq $path "listen.advertise_client") (not (contains "$(POD_NAME)" (toString $value))) }}
        {{- fail "config.listen.advertise_client: must contain $(POD_NAME), because each pod needs an address of its own" }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- end }}

{{/* The keys of one section in TOML. The JSON of a text, a number, a flag or a list is TOML too, and has no exponent. */}}
{{- define "quoral.keys" -}}
{{- range $key, $value := . }}
{{ $key }} = {{ toJson $value }}
{{- end }}
{{- end }}

{{/* The configuration file of one pod. Takes a list of the chart's context, the pod's number, and the number of pods. */}}
{{- define "quoral.file" -}}
{{- $root := index . 0 }}
{{- include "quoral.checkConfig" $root }}
{{- $number := index . 1 }}
{{- $name := include "quoral.name" $root }}
{{- $pod := printf "%s-%d" $name $number }}
{{- $domain := printf "%s-nodes.%s.svc" $name $root.Release.Namespace }}
{{- $prefix := include "quoral.idPrefix" $root }}
{{- $first := include "quoral.firstNodes" $root | int }}
{{- $config := $root.Values.config | default dict }}
{{- $sections := dict
  "node" (dict "id" (add1 $number | printf "%s%08x" $prefix) "name" $pod "data_dir" "/var/lib/quoral/data")
  "listen" (dict "client" "0.0.0.0:7400" "peer" "0.0.0.0:7401" "http" "0.0.0.0:7402"
    "advertise_client" (printf "%s.%s:7400" $pod $domain) "advertise_peer" (printf "%s.%s:7401" $pod $domain))
  "bootstrap" (dict "cluster" $name) }}
{{- $hosts := list }}
{{- range $host := list $name (printf "%s-nodes" $name) (printf "%s.%s-nodes" $pod $name) }}
  {{- $long := printf "%s.%s" $host $root.Release.Namespace }}
  {{- $hosts = concat $hosts (list $host $long (printf "%s.svc" $long) (printf "%s.svc.cluster.local" $long)) }}
{{- end }}
{{- with include "quoral.mode" $root }}
  {{- $names := ($root.Values.security.names | default list) }}
  {{- if not (kindIs "slice" $names) }}
    {{- fail "security.names: must be a list, such as {a.example.com,b.example.com} after --set" }}
  {{- end }}
  {{- $_ := set $sections "security" (dict "mode" . "key_file" (include "quoral.keyFile" $root) "names" (concat $names $hosts)) }}
  {{- if $root.Values.security.certificateSecret }}
    {{- $_ := merge $sections.security (dict "cert_file" "/etc/quoral-tls/tls.crt" "cert_key_file" "/etc/quoral-tls/tls.key") }}
  {{- end }}
{{- else }}
  {{- $header := "(?m)^\\s*\\[\\s*security\\s*\\].*$" }}
  {{- if not (and (kindIs "string" $config) (regexMatch $header (toString $config))) }}
    {{- $_ := set $sections "security" (dict "mode" "off") }}
  {{- else if not (regexMatch "(?m)^\\s*mode\\s*=" $config) }}
    {{- /* TOML allows a section only once. */}}
    {{- $config = regexReplaceAll $header $config "${0}\nmode = \"off\"" }}
  {{- end }}
{{- end }}
{{- if kindIs "map" $config }}
  {{- range $section, $keys := $config }}
    {{- range $key, $value := $keys }}
      {{- if kindIs "string" $value }}
        {{- $value = replace "$(POD_NAME)" $pod $value }}
      {{- else if kindIs "slice" $value }}
        {{- $value = toJson $value | replace "$(POD_NAME)" $pod | fromJsonArray }}
      {{- end }}
      {{- if not (kindIs "invalid" $value) }}
        {{- $_ := set $sections $section (set (get $sections $section | default dict) $key $value) }}
      {{- end }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if ($sections.http).api }}
  {{- $own := $sections.http.hosts | default list }}
  {{- if not (kindIs "slice" $own) }}
    {{- fail "config.http.hosts: must be a list, such as {a.example.com,b.example.com} after --set" }}
  {{- end }}
  {{- $_ := set $sections.http "hosts" (concat $own $hosts) }}
{{- end }}
{{- range $section, $keys := omit $sections "bootstrap" -}}
[{{ $section }}]
{{- include "quoral.keys" $keys }}

{{ end -}}
[bootstrap]
{{- include "quoral.keys" $sections.bootstrap }}
{{- if lt $number $first }}
nodes = [
  {{- range $other := until $first }}
  { id = "{{ add1 $other | printf "%s%08x" $prefix }}", name = "{{ $name }}-{{ $other }}", address = "{{ $name }}-{{ $other }}.{{ $domain }}:7401"
    {{- with $sections.node.zone }}, zone = {{ toJson . }}{{ end }} },
  {{- end }}
]
{{- else }}
join = [
  {{- range $other := until $first }}
  "{{ $name }}-{{ $other }}.{{ $domain }}:7401",
  {{- end }}
]
{{- end }}
{{- /* A few pods are enough to ask. With all of them, the ConfigMap would grow with the square of their number. */}}
rejoin = [
  {{- range $other := until (min 5 (max $first (index . 2)) | int) }}
  "{{ $name }}-{{ $other }}.{{ $domain }}:7401",
  {{- end }}
]
{{- if kindIs "string" $config }}

{{ trim $config }}
{{- end }}
{{- end }}

{{/*
The variables of an automatic node. Its zone is known only when its pod has a machine. Since 1.35, Kubernetes copies the machine's
zone to the labels of the pod. Without that label, each machine is a zone.
*/}}
{{- define "quoral.automaticVariables" -}}
{{- $config := kindIs "map" .Values.config | ternary .Values.config dict -}}
- name: QUORAL_CLUSTER_AUTOMATIC
  value: "true"
{{- if and (include "quoral.replacesVolumes" .) (not (hasKey ($config.cluster | default dict) "refill_hook")) }}
- name: QUORAL_CLUSTER_REFILL_HOOK
  value: /usr/bin/quoral,cluster,refill-pod
{{- end }}
{{- if not (or ($config.node).zone (hasKey ($config.cluster | default dict) "zones")) }}
- name: MACHINE_ZONE
  valueFrom:
    fieldRef:
      fieldPath: metadata.labels['topology.kubernetes.io/zone']
- name: MACHINE_NAME
  valueFrom:
    fieldRef:
      fieldPath: spec.nodeName
- name: QUORAL_CLUSTER_ZONES
  value: $(MACHINE_ZONE),$(MACHINE_NAME)
{{- end }}
{{- end }}
