{{- /* `helm test`: a pod that reads the operator's Lease, on which the leader states whether it works. It has the
operator's image, account and settings, to pass the same quotas and admission rules. */}}
{{- if include "fedjob-site.remote" . }}
{{- $name := include "fedjob-site.operator" . }}
{{- $pull := include "fedjob-site.pull" . | fromJson }}
apiVersion: v1
kind: Pod
metadata:
  name: {{ printf "%s-test" $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- merge (dict "app.kubernetes.io/name" "fedjob-site-test") (include "fedjob-site.labels" . | fromYaml) | toYaml | nindent 4 }}
  annotations: {helm.sh/hook: test, helm.sh/hook-delete-policy: before-hook-creation}
spec:
  restartPolicy: Never
  serviceAccountName: {{ $name | quote }}
  automountServiceAccountToken: true
  enableServiceLinks: false
  securityContext: {{- include "fedjob-site.podSecurity" . | nindent 4 }}
  {{- with $pull.secrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ . | quote }}
    {{- end }}
  {{- end }}
  containers:
    - name: check
      image: {{ $pull.image | quote }}
      imagePullPolicy: {{ .Values.operator.image.pullPolicy | quote }}
      command: [python, -m, fedjob_operator.install_check]
      args:
        - {{ printf "--namespace=%s" .Release.Namespace | quote }}
        - --site
      env:
        - {name: PYTHONDONTWRITEBYTECODE, value: "1"}
      {{- /* For rules that demand probes. The pod ends before they run. */}}
      {{- range list "startupProbe" "readinessProbe" "livenessProbe" }}
      {{ . | quote }}: {exec: {command: [python, -S, -c, pass]}, initialDelaySeconds: 600}
      {{- end }}
      resources: {{- toYaml .Values.operator.resources | nindent 8 }}
      securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
{{- end }}
