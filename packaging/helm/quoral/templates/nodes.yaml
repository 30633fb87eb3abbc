{{- $name := include "quoral.name" . }}
{{- $stopWait := include "quoral.stopWait" . | int }}
{{- $mode := include "quoral.mode" . }}
{{- $isAutomatic := include "quoral.isAutomatic" . }}
apiVersion: apps/v1
kind: StatefulSet
metadata:
  name: {{ $name }}
  labels:
    {{- include "quoral.labels" . | nindent 4 }}
spec:
  serviceName: {{ $name }}-nodes
  replicas: {{ include "quoral.replicas" . }}
  # A node is not ready without the others, so they must start together. Kubernetes does not allow to change this later.
  podManagementPolicy: Parallel
  selector:
    matchLabels:
      {{- include "quoral.selector" . | nindent 6 }}
  template:
    metadata:
      labels:
        {{- include "quoral.selector" . | nindent 8 }}
      annotations:
        # A change of the shared configuration restarts the nodes, one by one.
        quoral/config: {{ .Values.config | toJson | sha256sum | trunc 16 | quote }}
        {{- if $mode }}
        quoral/security: {{ list $mode .Values.security.names | compact | toJson | quote }}
        {{- end }}
    spec:
      # The service's variables look like settings of Quoral.
      enableServiceLinks: false
      automountServiceAccountToken: {{ not (empty $isAutomatic) }}
      # Kubernetes keeps the earlier name if this is left out.
      serviceAccountName: {{ .Values.serviceAccountName | default (empty $isAutomatic | ternary "default" (printf "%s-nodes" $name)) | quote }}
      terminationGracePeriodSeconds: {{ add $stopWait 60 }}
      securityContext:
        runAsNonRoot: true
        runAsUser: 7400
        runAsGroup: 7400
        fsGroup: 7400
        fsGroupChangePolicy: OnRootMismatch
        seccompProfile:
          type: RuntimeDefault
      {{- with .Values.image.pullSecrets }}
      imagePullSecrets:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.nodeSelector }}
      nodeSelector:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      {{- with .Values.tolerations }}
      tolerations:
        {{- toYaml . | nindent 8 }}
      {{- end }}
      affinity:
        podAntiAffinity:
          {{- if eq .Values.antiAffinity "required" }}
          requiredDuringSchedulingIgnoredDuringExecution:
            - topologyKey: kubernetes.io/hostname
              labelSelector:
                matchLabels:
                  {{- include "quoral.selector" . | nindent 18 }}
          {{- else if eq .Values.antiAffinity "preferred" }}
          preferredDuringSchedulingIgnoredDuringExecution:
            - weight: 100
              podAffinityTerm:
                topologyKey: kubernetes.io/hostname
                labelSelector:
                  matchLabels:
                    {{- include "quoral.selector" . | nindent 20 }}
          {{- else }}
          {{- fail (printf "antiAffinity is %q, must be \"preferred\" or \"required\"" .Values.antiAffinity) }}
          {{- end }}
      containers:
        - name: quoral
          image: {{ include "quoral.image" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy }}
          # Kubernetes puts the pod's name in place of $(POD_NAME). The image has no shell.
          args: ["serve", "--config", "/etc/quoral/$(POD_NAME).toml"]
          env:
            - name: POD_NAME
              valueFrom:
                fieldRef:
                  fieldPath: metadata.name
            {{- if include "quoral.hasFounding" . }}
            - name: QUORAL_BOOTSTRAP_NEW_CLUSTER
              valueFrom:
                configMapKeyRef:
                  name: {{ $name }}-founding
                  key: newCluster
                  optional: true
            {{- end }}
            {{- if $isAutomatic }}
            {{- include "quoral.automaticVariables" . | nindent 12 }}
            {{- end }}
            {{- if $mode }}
            {{- include "quoral.keyVariable" . | nindent 12 }}
            {{- end }}
          ports:
            - name: grpc
              containerPort: 7400
            - name: peers
              containerPort: 7401
            - name: gossip
              containerPort: 7401
              protocol: UDP
            - name: http
              containerPort: 7402
          # A node that joins a running cluster opens this port only when its join is committed. After an hour the
          # pod is restarted, which does no harm.
          startupProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 2
            failureThreshold: 1800
          livenessProbe:
            httpGet:
              path: /healthz
              port: http
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 6
          # Plain /readyz also passes on a node that is cut off, and on one that still waits for the others at the first start.
          readinessProbe:
            httpGet:
              path: /readyz?majority
              port: http
            periodSeconds: 5
            timeoutSeconds: 3
          {{- if or $stopWait $isAutomatic }}
          # A rolling update does not look at the pods that it has not reached yet. So a pod goes on serving the other nodes
          # while one of them is away.
          lifecycle:
            preStop:
              exec:
                {{- if $isAutomatic }}
                command: ["/usr/bin/quoral", "cluster", "pre-stop", "--wait", "{{ $stopWait }}s"]
                {{- else }}
                command: ["/usr/bin/quoral", "health", "--may-stop", "--wait", "{{ $stopWait }}s"]
                {{- end }}
          {{- end }}
          resources:
            {{- include "quoral.resources" . | nindent 12 }}
          securityContext:
            allowPrivilegeEscalation: false
            readOnlyRootFilesystem: true
            capabilities:
              drop: ["ALL"]
          volumeMounts:
            - name: data
              mountPath: /var/lib/quoral
            - name: config
              mountPath: /etc/quoral
              readOnly: true
            {{- if $mode }}
            {{- include "quoral.keyMount" . | nindent 12 }}
            {{- include "quoral.certificateMount" . | nindent 12 }}
            {{- end }}
      volumes:
        - name: config
          configMap:
            name: {{ $name }}
        {{- if $mode }}
        {{- include "quoral.keyVolume" . | nindent 8 }}
        {{- include "quoral.certificateVolume" . | nindent 8 }}
        {{- end }}
  volumeClaimTemplates:
    - metadata:
        name: data
        labels:
          {{- include "quoral.selector" . | nindent 10 }}
      spec:
        accessModes: ["ReadWriteOnce"]
        {{- with .Values.storage.className }}
        storageClassName: {{ quote . }}
        {{- end }}
        resources:
          requests:
            storage: {{ include "quoral.size" . | quote }}
