{{- $_ := include "fedjob.completeValues" . -}}
{{- if (.Values.console | default dict).url }}
{{- $namespaces := list }}
{{- range .Values.console.viewers }}{{ $namespaces = concat $namespaces . }}{{ end }}
{{- if not $namespaces }}{{ $_ := fail "console.viewers: must map a group to the namespaces whose jobs it may see, such as {cardiology: [team-a]}" }}{{ end }}
{{- range include "fedjob.deletedNamespaces" . | fromJsonArray }}{{ $namespaces = without $namespaces . }}{{ end }}
{{- $rules := list
  (dict "apiGroups" (list "fedjob.dev") "resources" (list "federatedjobs") "verbs" (list "get" "list" "watch"))
  (dict "apiGroups" (list "fedjob.dev") "resources" (list "sitecatalogs") "verbs" (list "list"))
  (dict "apiGroups" (list "fedjob.dev") "resources" (list "jobreports") "verbs" (list "get")) }}
{{- $pod := include "fedjob.scheduling" . | fromYaml }}
{{- $_ := set $pod "securityContext" (include "fedjob.podSecurity" . | fromYaml) }}
{{- include "fedjob.consoleObjects" (dict
  "root" . "kind" "hub" "name" (printf "%s-console" (include "fedjob.fullname" .)) "labels" (include "fedjob.labels" . | fromYaml)
  "access" (pick .Values.console "viewers") "namespaces" (ternary (uniq $namespaces) list .Values.rbac.create) "rules" $rules
  "image" (include "fedjob.operatorImage" .) "pullPolicy" .Values.image.pullPolicy "pullSecrets" .Values.imagePullSecrets
  "pod" $pod "podLabels" .Values.podLabels "podAnnotations" .Values.podAnnotations) }}
{{- end }}
