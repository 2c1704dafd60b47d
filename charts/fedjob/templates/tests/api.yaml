{{- $_ := include "fedjob.completeValues" . -}}
{{- /* `helm test`: a pod that checks the API server and the operator, without changing anything. It is
configured like the operator's, to pass the same quotas and admission rules. */}}
{{- $name := printf "%s-test" (include "fedjob.fullname" .) }}
{{- /* `helm test --logs` takes every test hook for a pod. So the account and its Role are hooks, of the pod's name,
only where the release may create none. */}}
{{- $lasting := and .Values.rbac.create .Values.serviceAccount.create }}
{{- $account := ternary (printf "%s-check" (include "fedjob.fullname" .)) $name $lasting }}
{{- $hook := dict "helm.sh/hook" "test" "helm.sh/hook-weight" "-1" "helm.sh/hook-delete-policy" "before-hook-creation,hook-succeeded" }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $account | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
  {{- if not $lasting }}
  annotations: {{- toYaml $hook | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $account | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
  {{- if not $lasting }}
  annotations: {{- toYaml $hook | nindent 4 }}
  {{- end }}
rules:
- {apiGroups: [fedjob.dev], resources: [federatedjobs], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [fedjob-operator], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $account | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
  {{- if not $lasting }}
  annotations: {{- toYaml $hook | nindent 4 }}
  {{- end }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $account | quote }}}
subjects:
- {kind: ServiceAccount, name: {{ $account | quote }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  {{- $own := dict "fedjob.dev/test" .Release.Name "app.kubernetes.io/name" "fedjob-test" "app.kubernetes.io/managed-by" .Release.Service }}
  labels: {{- merge $own .Values.podLabels .Values.commonLabels (include "fedjob.own" . | fromYaml) | toYaml | nindent 4 }}
  {{- $test := dict "helm.sh/hook" "test" "helm.sh/hook-delete-policy" "before-hook-creation" }}
  annotations: {{- merge $test .Values.podAnnotations | toYaml | nindent 4 }}
spec:
  restartPolicy: Never
  serviceAccountName: {{ $account | quote }}
  automountServiceAccountToken: true
  enableServiceLinks: false
  securityContext: {{- include "fedjob.podSecurity" . | nindent 4 }}
  {{- with .Values.imagePullSecrets }}
  imagePullSecrets:
    {{- range . }}
    - name: {{ . | quote }}
    {{- end }}
  {{- end }}
  {{- include "fedjob.scheduling" . | nindent 2 }}
  containers:
    - name: check
      image: {{ include "fedjob.operatorImage" . | quote }}
      imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
      command: [python, -m, fedjob_operator.install_check]
      args:
        - {{ printf "--namespace=%s" .Release.Namespace | quote }}
        - {{ printf "--operator=http://%s-metrics.%s.svc:8080" (include "fedjob.operator" .) .Release.Namespace | quote }}
      env:
        - {name: PYTHONDONTWRITEBYTECODE, value: "1"}
      {{- /* For rules that demand probes. The pod ends before they run. */}}
      {{- range list "startupProbe" "readinessProbe" "livenessProbe" }}
      {{ . | quote }}: {exec: {command: [python, -S, -c, pass]}, initialDelaySeconds: 600}
      {{- end }}
      resources: {{- toYaml .Values.resources | nindent 8 }}
      securityContext: {{- include "fedjob.containerSecurity" . | nindent 8 }}
