{{- $_ := include "fedjob.completeValues" . -}}
{{- /* `helm test`: a pod that checks the API server and the operator, without changing anything. */}}
{{- $name := printf "%s-test" (include "fedjob.fullname" .) }}
{{- define "fedjob.testHook" -}}
helm.sh/hook: test
helm.sh/hook-weight: "-1"
helm.sh/hook-delete-policy: before-hook-creation,hook-succeeded
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
  annotations: {{- include "fedjob.testHook" . | nindent 4 }}
automountServiceAccountToken: false
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
  annotations: {{- include "fedjob.testHook" . | nindent 4 }}
rules:
- {apiGroups: [fedjob.dev], resources: [federatedjobs], verbs: [create]}
- {apiGroups: [coordination.k8s.io], resources: [leases], resourceNames: [fedjob-operator], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
  annotations: {{- include "fedjob.testHook" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name | quote }}}
subjects:
- {kind: ServiceAccount, name: {{ $name | quote }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: v1
kind: Pod
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  {{- $own := dict "fedjob.dev/test" .Release.Name "app.kubernetes.io/name" "fedjob-test" "app.kubernetes.io/managed-by" .Release.Service }}
  labels: {{- merge $own .Values.commonLabels | toYaml | nindent 4 }}
  annotations:
    helm.sh/hook: test
    helm.sh/hook-delete-policy: before-hook-creation
spec:
  restartPolicy: Never
  activeDeadlineSeconds: 120
  serviceAccountName: {{ $name | quote }}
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
      resources:
        requests: {cpu: 50m, memory: 64Mi}
        limits: {memory: 256Mi}
      securityContext: {{- include "fedjob.containerSecurity" . | nindent 8 }}
