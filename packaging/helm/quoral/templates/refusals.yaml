{{- /*
Refuses an upgrade that would harm the running cluster, or that Kubernetes would stop halfway. Helm renders all templates before it
changes anything, also with `--no-hooks`. This file makes no object. upgrade.yaml checks what only the nodes can tell.
*/}}
{{- $name := include "quoral.name" . }}
{{- $namespace := .Release.Namespace }}
{{- $running := include "quoral.running" . | fromJson }}
{{- $nodes := lookup "apps/v1" "StatefulSet" $namespace $name }}
{{- $mode := include "quoral.mode" . | default "off" }}
{{- $hint := "If you did not want a change, add --reuse-values" }}

{{- /* What the first start has fixed. */}}
{{- if $running.file }}
  {{- $wanted := include "quoral.file" (list . 0 1) | include "quoral.founding" | fromJson }}
  {{- range $value, $fixed := include "quoral.founding" $running.file | fromJson }}
    {{- if ne $fixed (get $wanted $value) }}
      {{- fail (printf "%s can't be changed from %s to %s, because the first start has fixed it. %s" $value $fixed (get $wanted $value) $hint) }}
    {{- end }}
  {{- end }}
{{- end }}
{{- if and $running.idPrefix (ne $running.idPrefix (include "quoral.idPrefix" .)) }}
  {{- fail (printf "nodeIdPrefix can't be changed, because the nodes keep their ids. %s" $hint) }}
{{- end }}

{{- /* The members. A node that has left is not ready. */}}
{{- if and $running.deleted (not (include "quoral.hasReplicas" .)) }}
  {{- fail (printf "replicas is not set, and its default would leave 3 of %v pods. %s" $running.pods $hint) }}
{{- end }}
{{- range $pod, $_ := $running.deleted }}
  {{- if lookup "v1" "Pod" $namespace $pod | include "quoral.isReady" }}
    {{- $advice := printf "Run `quoral cluster leave %s`, commit the change, and wait until the pod is not ready" $pod }}
    {{- fail (printf "replicas = %v would delete %s, which is still a member. %s. %s" $.Values.replicas $pod $advice $hint) }}
  {{- end }}
{{- end }}

{{- /* A value that was not changed must not undo `kubectl scale`. The chart 0.5.0 tells only the number of its revision. */}}
{{- $revision := lookup "v1" "ConfigMap" $namespace (printf "%s-rollback" $name) }}
{{- $number := dig "data" dict $revision | keys | join " " | regexFind "replicas-[0-9]+" | trimPrefix "replicas-" }}
{{- $replicas := include "quoral.replicas" . }}
{{- $isUnchanged := eq $replicas (dig "metadata" "annotations" "quoral/replicas" $number $revision) }}
{{- if and $isUnchanged (include "quoral.wasAutomatic" .) (gt (dig "spec" "replicas" 0 $nodes | int) (int $replicas)) }}
  {{- $advice := printf "To keep them, add --set replicas= without a number. Otherwise first run `kubectl scale statefulset %s --replicas %s`" $name $replicas }}
  {{- fail (printf "replicas is still %s, but the StatefulSet was scaled to %v pods. %s" $replicas $running.pods $advice) }}
{{- end }}

{{- /* The claim template, which Kubernetes does not let change. */}}
{{- with $nodes }}
  {{- $claim := (first .spec.volumeClaimTemplates).spec }}
  {{- $advice := printf "docs/kubernetes.md#growing-a-volume has the steps for other volumes. %s" $hint }}
  {{- $size := $claim.resources.requests.storage }}
  {{- $newSize := include "quoral.size" $ }}
  {{- if ne (include "quoral.amount" (list "storage.size" $size)) (include "quoral.amount" (list "storage.size" $newSize)) }}
    {{- fail (printf "storage.size can't be changed from %s to %s while the StatefulSet exists. %s" $size $newSize $advice) }}
  {{- end }}
  {{- $class := $claim.storageClassName | default "" }}
  {{- $newClass := $.Values.storage.className | default "" | toString }}
  {{- if ne $class $newClass }}
    {{- fail (printf "storage.className can't be changed from %q to %q while the StatefulSet exists. %s" $class $newClass $advice) }}
  {{- end }}
{{- end }}

{{- /* Old and new pods must be able to talk. */}}
{{- $oldMode := $running.mode | default $mode }}
{{- if and (ne $oldMode $mode) (not (has "optional" (list $oldMode $mode))) }}
  {{- fail (printf "security.mode can't go from %q to %q in one upgrade, because old and new pods could not talk. Set security.mode=optional first. %s" $oldMode $mode $hint) }}
{{- else if and (eq $oldMode "optional") (eq $mode "off") (gt (dig "spec" "replicas" 0 $nodes | int) 1) }}
  {{- fail (printf "security.mode can't go to \"off\" while the nodes run, because old pods would not talk to new ones. docs/kubernetes.md#turning-security-off has the steps. %s" $hint) }}
{{- end }}
{{- $secret := include "quoral.secret" . }}
{{- range dig "spec" "template" "spec" "volumes" list $nodes }}
  {{- if and (eq .name "key") (ne $mode "off") (ne .secret.secretName $secret) }}
    {{- $oldKey := lookup "v1" "Secret" $namespace .secret.secretName | dig "data" "cluster.key" "" }}
    {{- if and $oldKey (ne $oldKey (lookup "v1" "Secret" $namespace $secret | dig "data" "cluster.key" "")) }}
      {{- fail (printf "security.existingSecret can't go from %s to %s, which lacks the same cluster.key, because old and new pods could not talk. %s" .secret.secretName $secret $hint) }}
    {{- end }}
  {{- end }}
{{- end }}
