{{/* The values `metrics` with their defaults, which `helm upgrade --reuse-values` lacks, and what follows from them:
who may scrape the operator (operatorFrom) and the clients (clientsFrom), and which pods get annotations. */}}
{{- define "fedjob-site.metrics" -}}
{{- $defaults := dict "annotations" "Auto" "serviceMonitor" (dict "interval" "30s") "podMonitor" (dict "interval" "30s") "prometheusRule" (dict) }}
{{- $found := mergeOverwrite $defaults (.Values.metrics | default dict) }}
{{- $clients := dig "scrapeFrom" $found.scrapeFrom (.Values.policy.metrics | default dict) }}
{{- $operator := $found.scrapeFrom | default $clients }}
{{- $restricted := dig "enabled" true (.Values.networkPolicy | default dict) }}
{{- $always := eq $found.annotations "Always" }}
{{- $auto := eq $found.annotations "Auto" }}
{{- $_ := set $found "clientsFrom" $clients }}
{{- $_ := set $found "operatorFrom" $operator }}
{{- $_ := set $found "restricted" $restricted }}
{{- $_ := set $found "annotateOperator" (or $always (and $auto (not $found.serviceMonitor.enabled) (or $operator (not $restricted)))) }}
{{- $_ := set $found "annotateClients" (or $always (and $auto (not $found.podMonitor.enabled))) }}
{{- $found | toYaml }}
{{- end }}

{{/* Refuse monitors that cannot work. Only a cluster has the kinds of fedjob, so `helm template` renders them. */}}
{{- define "fedjob-site.checkMetrics" -}}
{{- $metrics := include "fedjob-site.metrics" . | fromYaml -}}
{{- $served := .Capabilities.APIVersions -}}
{{- $operator := and (include "fedjob-site.remote" .) $metrics.serviceMonitor.enabled -}}
{{- range $name, $enabled := dict "serviceMonitor" $operator "podMonitor" $metrics.podMonitor.enabled "prometheusRule" $metrics.prometheusRule.enabled -}}
{{- if and $enabled ($served.Has "fedjob.dev/v1alpha1") (not ($served.Has "monitoring.coreos.com/v1")) -}}
{{- fail (printf "metrics.%s.enabled: the cluster lacks the Prometheus operator (monitoring.coreos.com/v1); install it, or set this to false and scrape by annotations" $name) -}}
{{- end -}}
{{- end -}}
{{- if and (not $metrics.operatorFrom) (or (and $operator $metrics.restricted) $metrics.podMonitor.enabled) -}}
{{- fail "metrics.scrapeFrom: empty, so the network policies block every scrape; set it to the namespace of your Prometheus, e.g. --set metrics.scrapeFrom={monitoring}" -}}
{{- end -}}
{{- if and $metrics.podMonitor.enabled (not $metrics.clientsFrom) -}}
{{- fail "policy.metrics.scrapeFrom: empty, so no client can be scraped; remove it, or set metrics.podMonitor.enabled=false" -}}
{{- end -}}
{{- end }}
