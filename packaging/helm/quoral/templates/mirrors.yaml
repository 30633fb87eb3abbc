{{- $name := include "quoral.name" . }}
{{- $mode := include "quoral.mode" . }}
{{- range $site, $mirror := .Values.mirrors }}
{{- if not (kindIs "map" ($mirror | default dict)) }}
  {{- fail (printf "mirrors.%v: must have settings such as `enabled`, as values.yaml shows" $site) }}
{{- end }}
{{- if ($mirror).enabled }}
{{- if not (regexMatch "^[a-z0-9]([a-z0-9-]{0,61}[a-z0-9])?$" (toString $site)) }}
  {{- fail (printf "mirrors.%v: for Kubernetes, the name of a site may have only a-z, 0-9 and inner hyphens" $site) }}
{{- else if and (eq $mode "required") (not $mirror.ownSecret) }}
  {{- fail (printf "mirrors.%s.ownSecret is needed in a secure cluster: a Secret with the entries token and ca.pem" $site) }}
{{- end }}
{{- $args := list "mirror" $site "--endpoints" (printf "%s:7400" $name) "--state" (printf "/state/%s.json" $site) }}
{{- with $mirror.keyspace }}
  {{- $args = concat $args (list "--keyspace" (toString .)) }}
{{- end }}
{{- with $mirror.at }}
  {{- $args = concat $args (list "--at" (join "," .)) }}
{{- end }}
{{- $secrets := dict }}
{{- with $mirror.ownSecret }}
  {{- $_ := set $secrets "own" . }}
  {{- $args = concat $args (list "--ca-file" "/etc/quoral-own/ca.pem" "--token-file" "/etc/quoral-own/token") }}
{{- end }}
{{- with $mirror.siteSecret }}
  {{- $_ := set $secrets "site" . }}
  {{- $args = concat $args (list "--site-ca-file" "/etc/quoral-site/ca.pem" "--site-token-file" "/etc/quoral-site/token") }}
{{- end }}
{{- /* With the chart's own labels, the services and the disruption budget would take the pod for a node. */}}
{{- $labels := dict "app.kubernetes.io/name" "quoral-mirror" "app.kubernetes.io/instance" $.Release.Name "quoral/site" $site }}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name }}-mirror-{{ $site }}
  labels:
    {{- include "quoral.labels" $ | nindent 4 }}
spec:
  replicas: 1
  # The volume may fit only one pod at a time.
  strategy:
    type: Recreate
  selector:
    matchLabels:
      {{- toYaml $labels | nindent 6 }}
  template:
    metadata:
      labels:
        {{- toYaml $labels | nindent 8 }}
    spec:
      automountServiceAccountToken: false
      {{- with $.Values.serviceAccountName }}
      serviceAccountName: {{ quote . }}
      {{- end }}
      {{- omit (include "quoral.hookPod" $ | fromYaml) "restartPolicy" | toYaml | nindent 6 }}
      containers:
        - name: mirror
          image: {{ include "quoral.image" $ | quote }}
          imagePullPolicy: {{ $.Values.image.pullPolicy }}
          args: {{ toJson $args }}
          {{- $container := include "quoral.hookContainer" $ | fromYaml }}
          {{- $resources := dict "requests" (dict "cpu" "250m" "memory" "256Mi") "limits" (dict "memory" "512Mi") }}
          {{- set $container "resources" ($mirror.resources | default $resources) | toYaml | nindent 10 }}
          volumeMounts:
            - name: state
              mountPath: /state
            {{- range $volume, $_ := $secrets }}
            - name: {{ $volume }}
              mountPath: /etc/quoral-{{ $volume }}
              readOnly: true
            {{- end }}
      volumes:
        - name: state
          {{- with $mirror.existingClaim }}
          persistentVolumeClaim:
            claimName: {{ quote . }}
          {{- else }}
          emptyDir: {}
          {{- end }}
        {{- range $volume, $secret := $secrets }}
        - name: {{ $volume }}
          secret:
            secretName: {{ quote $secret }}
            defaultMode: 0440
        {{- end }}
{{- end }}
{{- end }}
