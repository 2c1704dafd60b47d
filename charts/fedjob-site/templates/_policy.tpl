{{/* The spec of the SitePolicy, without data and caBundle. */}}
{{- define "fedjob-site.policy" -}}
{{- range .Values.data }}
{{- if not (or .claim .database) }}{{ fail (printf "data %s: needs 'claim' for files, or 'database'" .name) }}{{ end }}
{{- end }}
{{- $policy := deepCopy .Values.policy }}
{{- with (include "fedjob-site.metrics" . | fromYaml).clientsFrom }}{{ $_ := set $policy "metrics" (dict "scrapeFrom" .) }}{{ end }}
{{- if and $policy.webhook (.Values.console | default dict).url }}
{{- $_ := set $policy "webhook" (merge (dict) $policy.webhook (dict "consoleUrl" .Values.console.url)) }}
{{- end }}
{{- /* Under its present name, a `floor` returns even if definitions without that field have erased it: Helm 3 sends no
field that is unchanged in the manifest. */}}
{{- if not $policy.limits }}
{{- $_ := set $policy "limits" $policy.floor }}
{{- $_ := unset $policy "floor" }}
{{- end }}
{{- /* Server-side apply turns an object that loses its last field into null, which the API server rejects. */}}
{{- range list "limits" "floor" "pods" "peers" "metrics" "audit" "outputs" "bases" "issuers" "budgets" "catalog" "webhook" }}
{{- if not (get $policy .) }}{{ $_ := unset $policy . }}{{ end }}
{{- end }}
{{- if kindIs "invalid" $policy.suspend }}{{ $_ := unset $policy "suspend" }}{{ end }}
{{- with include "fedjob-site.storage" . | fromYaml }}{{ $_ := set $policy "storage" . }}{{ end }}
{{- $policy | toYaml }}
{{- end }}

{{/* spec.storage of the SitePolicy, empty if it is disabled. With --reuse-values, an earlier release has no such values. */}}
{{- define "fedjob-site.storage" -}}
{{- $given := .Values.storage | default dict }}
{{- if ne (toString $given.enabled) "false" }}
{{- $storage := dict "accessMode" "ReadWriteOnce" "stateSize" "20Gi" "recordsSize" "10Gi" "keepDays" 14 }}
{{- range $name, $value := omit $given "enabled" }}{{ if $value }}{{ $_ := set $storage $name $value }}{{ end }}{{ end }}
{{- $storage | toYaml }}
{{- end }}
{{- end }}

{{/* Annotations of the policy. Outdated definitions can drop a protection without an error; the operator then finds
it in `requires` only, and rejects every job. */}}
{{- define "fedjob-site.policyAnnotations" -}}
{{- $requires := list }}
{{- if .Values.policy.budgets }}{{ $requires = append $requires "budgets" }}{{ end }}
{{- if .Values.policy.bases }}{{ $requires = append $requires "bases" }}{{ end }}
{{- range .Values.data }}{{ if .database }}{{ $requires = append $requires "databases" }}{{ end }}{{ end }}
{{- range list .Values.policy.limits .Values.policy.floor | compact }}
{{- if eq (dig "secureAggregation" "" (.exchange | default dict)) "Required" }}{{ $requires = append $requires "secureAggregation" }}{{ end }}
{{- end }}
{{- with $requires }}
fedjob.dev/requires: {{ uniq . | join " " | quote }}
{{- end }}
{{- /* A false rbac.grant may be a default that lasts only while every upgrade uses --reuse-values. */}}
{{- if and (not .Values.rbac.grant) (include "fedjob-site.hasOtherDefaults" .) }}
fedjob.dev/compatibility-version: "0.1"
{{- end }}
{{- end }}
