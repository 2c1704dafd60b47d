{{- $_ := include "fedjob.completeValues" . -}}
{{- /* files/admission.yaml links to operator/admission.yaml. Names contain the namespace: the kinds are cluster-scoped. */}}
{{- if and .Values.rbac.create .Values.rbac.admission }}
{{- $labels := include "fedjob.labels" . | fromYaml }}
{{- $account := printf "%s:%s" .Release.Namespace (include "fedjob.account" .) }}
{{- range $document := .Files.Get "files/admission.yaml" | splitList "\n---\n" }}
{{- $text := $document | replace "fedjob-system:fedjob-operator" $account | replace "\"fedjob-system\"" (printf "\"%s\"" $.Release.Namespace) }}
{{- $policy := $text | fromYaml }}
{{- $name := printf "%s.%s" ($policy.metadata.name | replace "fedjob-operator" (include "fedjob.operator" $)) $.Release.Namespace }}
{{- $binding := dict "policyName" $name "validationActions" (list "Deny") }}
{{- if $policy.spec.paramKind }}{{ $_ := set $binding "paramRef" (dict "name" "default" "parameterNotFoundAction" "Deny") }}{{ end }}
{{- $metadata := dict "name" $name "labels" $labels }}
---
{{ dict "apiVersion" $policy.apiVersion "kind" $policy.kind "metadata" $metadata "spec" $policy.spec | toYaml }}
---
{{ dict "apiVersion" $policy.apiVersion "kind" "ValidatingAdmissionPolicyBinding" "metadata" $metadata "spec" $binding | toYaml }}
{{- end }}
{{- end }}
