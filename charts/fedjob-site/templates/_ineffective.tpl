{{/* A warning for each value that looks like a protection but has no effect, for the release notes. */}}
{{- define "fedjob-site.ineffective" -}}
{{- $found := list }}
{{- $remote := include "fedjob-site.remote" . }}
{{- $network := .Values.networkPolicy | default dict }}
{{- $proxy := .Values.proxy | default dict }}
{{- $covering := list }}
{{- range .Values.data }}{{ $covering = append $covering (.budget | default "") }}{{ end }}
{{- range .Values.policy.budgets }}
{{- if not (has .name $covering) }}
{{- $found = append $found (printf "the budget %s covers no data. Set `budget: %s` in an entry of `data`." .name .name) }}
{{- end }}
{{- end }}
{{- $required := list }}
{{- range .Values.policy.rules }}{{ $required = concat $required (dig "from" "issuers" list .) }}{{ end }}
{{- range .Values.policy.issuers }}
{{- if and $.Values.policy.rules (not (has .name $required)) }}
{{- $found = append $found (printf "no rule requires a token from the issuer %s. List it in from.issuers of a rule." .name) }}
{{- end }}
{{- end }}
{{- /* Helm deletes a key without a value. With --reuse-values, the keys of later versions are missing too. */}}
{{- if or .Release.IsInstall (hasKey .Values.policy "outputs") }}
{{- range list "limits" "budgets" "peers" "audit" "issuers" "pods" }}
{{- if not (hasKey $.Values.policy .) }}
{{- $found = append $found (printf "policy.%s has no value, so it counts as unset. Give it a value, or remove it." .) }}
{{- end }}
{{- end }}
{{- range ternary (list "enabled" "hubCIDRs") list (not (empty $remote)) }}
{{- if not (hasKey $network .) }}
{{- $found = append $found (printf "networkPolicy.%s has no value, so it restricts nothing. Give it a value, or remove it." .) }}
{{- end }}
{{- end }}
{{- end }}
{{- if $remote }}
{{- if or .Values.hub.allowedNamespaces (not .Values.hub.approved) }}
{{- $found = append $found "hub.allowedNamespaces and hub.approved have no effect with a join code. Use from.namespaces in policy.rules, or policy.suspend." }}
{{- end }}
{{- else }}
{{- $dns := $network.dns | default list | toJson }}
{{- $ownDns := and (hasKey $network "dns") (ne $dns (include "fedjob-site.clusterDns" . | fromYaml | list | toJson)) }}
{{- range $name, $isSet := dict "networkPolicy.hubCIDRs" $network.hubCIDRs "networkPolicy.dns" $ownDns "proxy" (or $proxy.url $proxy.secret) }}
{{- if $isSet }}
{{- $found = append $found (printf "%s has no effect without a join code: in the hub's cluster, the hub's chart configures the network of jobs." $name) }}
{{- end }}
{{- end }}
{{- if dig "keys" list (.Values.policy.peers | default dict) }}
{{- $found = append $found "policy.peers.keys does not protect this site from the hub, which can read the keys of sites in its own cluster." }}
{{- end }}
{{- end }}
{{- range $found }}
{{ printf "WARNING: %s" . }}
{{ end }}
{{- end }}
