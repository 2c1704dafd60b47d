{{- if include "fedjob-site.hasConsole" . }}
{{- if not .Values.console.approvers }}{{ $_ := fail "console.approvers: must list the groups whose members may approve jobs, such as [data-governance]" }}{{ end }}
{{- $rules := list
  (dict "apiGroups" (list "fedjob.dev") "resources" (list "sitejobs") "verbs" (list "list" "watch" "patch"))
  (dict "apiGroups" (list "fedjob.dev") "resources" (list "sitepolicies") "resourceNames" (list "default") "verbs" (list "get"))
  (dict "apiGroups" (list "") "resources" (list "configmaps") "resourceNames" (list "fj-studies") "verbs" (list "patch"))
  (dict "apiGroups" (list "") "resources" (list "configmaps") "verbs" (list "list")) }}
{{- if include "fedjob-site.remote" . }}
{{- $rules = append $rules (dict "apiGroups" (list "coordination.k8s.io") "resources" (list "leases") "resourceNames" (list "fedjob-operator") "verbs" (list "get")) }}
{{- end }}
{{- $pull := include "fedjob-site.pull" . | fromJson }}
{{- include "fedjob.consoleObjects" (dict
  "root" . "kind" "site" "name" (printf "%s-site-console" (.Release.Name | trunc 44 | trimSuffix "-")) "labels" (include "fedjob-site.labels" . | fromYaml)
  "access" (pick .Values.console "approvers") "namespaces" (list .Release.Namespace) "rules" $rules
  "image" $pull.image "pullPolicy" .Values.operator.image.pullPolicy "pullSecrets" $pull.secrets
  "pod" (dict "securityContext" (include "fedjob-site.podSecurity" . | fromYaml))) }}
{{- end }}
