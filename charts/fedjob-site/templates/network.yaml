{{- if dig "enabled" true (.Values.networkPolicy | default dict) }}
# A script's own NetworkPolicy is deleted with its SiteJob, before its pod has ended. This one leaves that pod no network.
apiVersion: networking.k8s.io/v1
kind: NetworkPolicy
metadata:
  name: {{ printf "%s-scripts" .Release.Name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob-site.labels" . | nindent 4 }}
spec:
  podSelector:
    matchLabels: {app.kubernetes.io/managed-by: fedjob, fedjob.dev/role: client}
  policyTypes: [Ingress, Egress]
{{- end }}
