{{- $monitor := .Values.serviceMonitor | default dict }}
{{- if $monitor.enabled }}
{{- $name := include "quoral.name" . }}
apiVersion: monitoring.coreos.com/v1
kind: ServiceMonitor
metadata:
  name: {{ $name }}
  labels:
    {{- range $key, $value := merge (dict) ($monitor.labels | default dict) (include "quoral.labels" . | fromYaml) }}
    {{ $key }}: {{ quote $value }}
    {{- end }}
spec:
  selector:
    matchLabels:
      {{- include "quoral.selector" . | nindent 6 }}
  endpoints:
    # Only the service of the nodes has this port, so each pod is scraped once, also while it is not ready.
    - port: http
      path: /metrics
      {{- with $monitor.interval }}
      {{- if not (regexMatch "^([0-9]+(ms|s|m|h))+$" (toString .)) }}
        {{- fail "serviceMonitor.interval must be a time with a unit, such as 30s" }}
      {{- end }}
      interval: {{ . }}
      {{- end }}
      {{- $mode := include "quoral.mode" . }}
      {{- if and $mode $monitor.existingSecret }}
      scheme: https
      authorization:
        credentials:
          name: {{ quote $monitor.existingSecret }}
          key: token
      tlsConfig:
        # Prometheus connects to the address of a pod, which its certificate does not name.
        serverName: {{ $name }}-nodes.{{ .Release.Namespace }}.svc
        ca:
          secret:
            name: {{ quote $monitor.existingSecret }}
            key: ca.pem
      {{- else if eq $mode "required" }}
        {{- fail "serviceMonitor.existingSecret is needed in a secure cluster: a Secret with the entries token and ca.pem" }}
      {{- end }}
{{- end }}
