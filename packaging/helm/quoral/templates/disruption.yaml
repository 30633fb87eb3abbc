# When machines are emptied, this happens to one node at a time. A node that is being refilled counts as away.
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "quoral.name" . }}
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  selector:
    matchLabels:
      {{- include "quoral.selector" . | nindent 6 }}
