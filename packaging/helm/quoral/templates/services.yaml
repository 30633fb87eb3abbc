{{- $name := include "quoral.name" . }}
# For clients: any node answers.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
spec:
  selector:
    {{- include "quoral.selector" . | nindent 4 }}
  ports:
    - name: grpc
      port: 7400
      targetPort: grpc
    {{- if and (kindIs "map" .Values.config) ((.Values.config).redis).listen }}
    - name: redis
      port: 6379
    {{- end }}
    {{- if and (kindIs "map" .Values.config) ((.Values.config).dynamodb).listen }}
    - name: dynamodb
      port: 8000
    {{- end }}
---
# For the nodes: gives each pod a name of its own, also before it is ready.
apiVersion: v1
kind: Service
metadata:
  name: {{ $name }}-nodes
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
spec:
  clusterIP: None
  publishNotReadyAddresses: true
  selector:
    {{- include "quoral.selector" . | nindent 4 }}
  ports:
    - name: grpc
      port: 7400
      targetPort: grpc
    - name: peers
      port: 7401
      targetPort: peers
    - name: gossip
      port: 7401
      protocol: UDP
      targetPort: gossip
    - name: http
      port: 7402
      targetPort: http
