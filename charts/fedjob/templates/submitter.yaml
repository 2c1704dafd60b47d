{{- $_ := include "fedjob.completeValues" . -}}
{{- if and .Values.rbac.create .Values.rbac.admission }}
{{- $name := include "fedjob.submitterPolicy" . }}
---
# Ties spec.submitter of a FederatedJob to the user who writes it.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata:
  name: {{ $name | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [fedjob.dev], apiVersions: ["*"], operations: [CREATE, UPDATE], resources: [federatedjobs]}
  variables:
  - {name: spec, expression: dyn(object.spec)}
  - {name: before, expression: 'oldObject == null ? dyn({}) : dyn(oldObject.spec)'}
  - {name: named, expression: '"submitter" in variables.spec'}
  - {name: own, expression: variables.named && variables.spec.submitter == request.userInfo.username}
  # What any editor may change: when the job runs, and the hub's resources for it.
  - name: operational
    expression: >-
      ["suspend", "resumeAfterAttempt", "server", "startDeadlineSeconds", "activeDeadlineSeconds",
      "startWhen", "ttlSecondsAfterFinished", "cleanPodPolicy"]
  validations:
  - expression: >-
      !variables.named || variables.own
      || ("submitter" in variables.before && variables.before.submitter == variables.spec.submitter)
    message: "spec.submitter: must be your own user name, as `kubectl auth whoami` shows it, or unset"
    reason: Forbidden
  - expression: >-
      !variables.named || variables.own
      || variables.spec.all(key, key in variables.operational || (key in variables.before && variables.before[key] == variables.spec[key]))
      && variables.before.all(key, key in variables.operational || key in variables.spec)
    message: >-
      spec: only spec.submitter may change what the sites run; to change it, submit the job under your own name with
      `fedjob submit`, or remove spec.submitter
    reason: Forbidden
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicyBinding
metadata:
  name: {{ $name | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
spec:
  policyName: {{ $name | quote }}
  validationActions: [Deny]
---
# The operator tells sites a job's submitter only if these two objects are older than the job.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ $name | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
rules:
- apiGroups: [admissionregistration.k8s.io]
  resources: [validatingadmissionpolicies, validatingadmissionpolicybindings]
  resourceNames: [{{ $name | quote }}]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ $name | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ $name | quote }}}
subjects:
- {kind: ServiceAccount, name: {{ include "fedjob.account" . | quote }}, namespace: {{ .Release.Namespace | quote }}}
{{- end }}
