{{/* A warning for each value that looks like a protection but has no effect, for the release notes. */}}
{{- define "fedjob.ineffective" -}}
{{- $found := list }}
{{- $values := .Values }}
{{- /* Helm deletes a key without a value. */}}
{{- if not (hasKey $values.networkPolicy "enabled") }}
{{- $found = append $found "networkPolicy.enabled has no value, so the operator has no NetworkPolicy. Set it to true or false." }}
{{- end }}
{{- if not (hasKey $values.rbac "admission") }}
{{- $found = append $found "rbac.admission has no value, so no admission policies are installed. Set it to true or false." }}
{{- end }}
{{- if not (hasKey ($values.server.allowed.initialModel | default dict) "inlineCode") }}
{{- $found = append $found "server.allowed.initialModel.inlineCode has no value, so it counts as Allow. Set it to Allow or Deny." }}
{{- end }}
{{- if and $values.rbac.admission (not $values.rbac.create) }}
{{- $found = append $found "rbac.admission has no effect without rbac.create: no admission policies are installed. Set both to the same value." }}
{{- end }}
{{- if not $values.networkPolicy.enabled }}
{{- range $name, $value := dict "networkPolicy.apiServerCIDRs" $values.networkPolicy.apiServerCIDRs "kms.egress" $values.kms.egress }}
{{- if $value }}
{{- $found = append $found (printf "%s has no effect without networkPolicy.enabled." $name) }}
{{- end }}
{{- end }}
{{- end }}
{{- if not $values.kms.address }}
{{- $defaults := (.Files.Get "files/values.yaml" | fromYaml).kms }}
{{- if ne (toJson $values.kms) (toJson $defaults) }}
{{- $found = append $found "kms has no effect without kms.address: the key of the certificate authority stays in a Secret." }}
{{- end }}
{{- end }}
{{- with $values.gateway }}
{{- if and .address .service.loadBalancerSourceRanges (ne .service.type "LoadBalancer") }}
{{- $found = append $found "gateway.service.loadBalancerSourceRanges has no effect unless gateway.service.type is LoadBalancer: the gateway accepts any address." }}
{{- end }}
{{- end }}
{{- range $found }}
{{ printf "WARNING: %s" . }}
{{ end }}
{{- end }}
