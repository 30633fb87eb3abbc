{{- /*
`helm upgrade` runs this first, and changes nothing if it fails. A rolling update with `podManagementPolicy: Parallel` would stop
the pod with the highest number although another one is away, and it ignores the disruption budget.
*/}}
{{- $name := include "quoral.name" . }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name }}-upgrade
  annotations:
    helm.sh/hook: pre-upgrade
    helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
    # The ConfigMap gets the new files only after this hook.
    quoral/file: {{ include "quoral.file" (list . 0) | toJson }}
spec:
  restartPolicy: Never
  enableServiceLinks: false
  automountServiceAccountToken: false
  securityContext:
    runAsNonRoot: true
    runAsUser: 7400
    runAsGroup: 7400
    seccompProfile:
      type: RuntimeDefault
  {{- with .Values.image.pullSecrets }}
  imagePullSecrets:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.nodeSelector }}
  nodeSelector:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  {{- with .Values.tolerations }}
  tolerations:
    {{- toYaml . | nindent 4 }}
  {{- end }}
  containers:
    {{- $checks := dict
      "config" (list "config" "check" "/etc/quoral/quoral.toml")
      "health" (list "--endpoints" (printf "%s:7400" $name) "health" "--all" "--wait" "2m") }}
    {{- range $check, $args := $checks }}
    - name: {{ $check }}
      image: {{ include "quoral.image" $ | quote }}
      imagePullPolicy: {{ $.Values.image.pullPolicy }}
      args: {{ toJson $args }}
      resources:
        requests:
          cpu: 50m
          memory: 64Mi
        limits:
          memory: 256Mi
      securityContext:
        allowPrivilegeEscalation: false
        readOnlyRootFilesystem: true
        capabilities:
          drop: ["ALL"]
      volumeMounts:
        - name: config
          mountPath: /etc/quoral
          readOnly: true
    {{- end }}
  volumes:
    - name: config
      downwardAPI:
        items:
          - path: quoral.toml
            fieldRef:
              fieldPath: metadata.annotations['quoral/file']
