{{- $_ := include "fedjob.completeValues" . -}}
{{- /* files/role.yaml links to operator/role.yaml: a ClusterRole for the watched namespaces, a Role for the operator's
own. admission.yaml restricts what RBAC cannot. */}}
{{- $labels := include "fedjob.labels" . | fromYaml }}
{{- $name := include "fedjob.operator" . }}
{{- $subjects := list (dict "kind" "ServiceAccount" "name" (include "fedjob.account" .) "namespace" .Release.Namespace) }}
{{- if .Values.serviceAccount.create }}
---
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ include "fedjob.account" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
  {{- with .Values.serviceAccount.annotations }}
  annotations: {{- toYaml . | nindent 4 }}
  {{- end }}
automountServiceAccountToken: false
{{- end }}
{{- if .Values.rbac.create }}
{{- $deleted := include "fedjob.deletedNamespaces" . | fromJsonArray }}
{{- range $document := .Files.Get "files/role.yaml" | splitList "\n---\n" }}
{{- $role := $document | fromYaml }}
{{- $own := eq $role.kind "Role" }}
{{- $places := list "" }}
{{- if $own }}{{ $places = list $.Release.Namespace }}
{{- else if not $.Values.rbac.clusterWide }}{{ $places = append $.Values.rbac.namespaces $.Release.Namespace | uniq }}{{ end }}
{{- range $place := $places }}
{{- if not (has $place $deleted) }}
{{- $kind := ternary "Role" "ClusterRole" (ne $place "") }}
{{- $metadata := dict "name" (ternary (printf "%s-own" $name) $name $own) "labels" $labels }}
{{- if $place }}{{ $_ := set $metadata "namespace" $place }}{{ end }}
{{- $reference := dict "apiGroup" "rbac.authorization.k8s.io" "kind" $kind "name" $metadata.name }}
---
{{ dict "apiVersion" $role.apiVersion "kind" $kind "metadata" $metadata "rules" $role.rules | toYaml }}
---
{{ dict "apiVersion" $role.apiVersion "kind" (printf "%sBinding" $kind) "metadata" $metadata "roleRef" $reference "subjects" $subjects | toYaml }}
{{- end }}
{{- end }}
{{- end }}
{{- if and .Values.rbac.aggregate (not .Values.rbac.clusterWide) }}
---
# The operator's Role is deleted with its namespace. This tells such a deletion from a revoked permission.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s-namespaces" $name | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
rules:
- {apiGroups: [""], resources: [namespaces], verbs: [get]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRoleBinding
metadata:
  name: {{ printf "%s-namespaces" $name | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: ClusterRole, name: {{ printf "%s-namespaces" $name | quote }}}
subjects: {{- toYaml $subjects | nindent 0 }}
{{- end }}
{{- end }}
{{- if .Values.rbac.aggregate }}
---
# Lets `fedjob status` report whether an operator is running.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ printf "%s-lease" (include "fedjob.fullname" .) | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
rules:
- apiGroups: [coordination.k8s.io]
  resources: [leases]
  resourceNames: [fedjob-operator]
  verbs: [get]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ printf "%s-lease" (include "fedjob.fullname" .) | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ printf "%s-lease" (include "fedjob.fullname" .) | quote }}}
subjects:
- {apiGroup: rbac.authorization.k8s.io, kind: Group, name: "system:authenticated"}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s-view" (include "fedjob.fullname" .) | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-view: "true"
rules:
- apiGroups: [fedjob.dev]
  resources: [federatedjobs, federatedsites, jobreports, sitecatalogs, sitejobs, sitepolicies]
  verbs: [get, list, watch]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s-edit" (include "fedjob.fullname" .) | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-edit: "true"
rules:
- apiGroups: [fedjob.dev]
  resources: [federatedjobs]
  verbs: [create, update, patch, delete, deletecollection]
---
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata:
  name: {{ printf "%s-admin" (include "fedjob.fullname" .) | quote }}
  labels:
    {{- toYaml $labels | nindent 4 }}
    rbac.authorization.k8s.io/aggregate-to-admin: "true"
rules:
- apiGroups: [fedjob.dev]
  resources: [sitepolicies]
  verbs: [create, update, patch, delete]
- apiGroups: [fedjob.dev]
  resources: [sitejobs]
  verbs: [update, patch]
{{- end }}
