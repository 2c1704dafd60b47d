{{/* "yes" if the release was first installed with the chart 0.1.0, in which rbac.grant defaulted to false. */}}
{{- define "fedjob-site.hasOtherDefaults" -}}
{{- if .Release.IsUpgrade -}}
{{- $live := lookup "fedjob.dev/v1alpha1" "SitePolicy" .Release.Namespace "default" -}}
{{- $isInstalled := eq (dig "metadata" "labels" "helm.sh/chart" "" $live) "fedjob-site-0.1.0" -}}
{{- $isMarked := dig "metadata" "annotations" "fedjob.dev/compatibility-version" "" $live -}}
{{- if or $isInstalled $isMarked }}yes{{ end -}}
{{- end -}}
{{- end }}

{{/* Fails if an upgrade would give the hub's operator permissions that the site has not chosen to give. */}}
{{- define "fedjob-site.checkUpgrade" -}}
{{- if and (kindIs "invalid" .Values.rbac.grant) (not (include "fedjob-site.remote" .)) (include "fedjob-site.hasOtherDefaults" .) -}}
{{- fail "rbac.grant has been false for this release, and would now be true, which gives the hub's operator a Role in this namespace. Set it in your values, or repeat the command with:\n\n  --set rbac.grant=false" -}}
{{- end -}}
{{- end }}
