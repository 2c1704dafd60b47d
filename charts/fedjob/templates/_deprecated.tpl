{{/* What keeps releases and values of earlier versions working. docs/reference/versioning.md lists it for users. */}}

{{/* Completes .Values in place. Every template calls it first, as Helm does not define their order. */}}
{{- define "fedjob.completeValues" -}}
{{- if not (hasKey .Values "completed") }}
{{- $_ := set .Values "completed" true }}
{{- $_ := include "fedjob.addLaterValues" . }}
{{- $live := dict }}
{{- if .Release.IsUpgrade }}{{ $live = lookup "apps/v1" "Deployment" .Release.Namespace (include "fedjob.operator" .) }}{{ end }}
{{- $flags := dict }}
{{- range $container := dig "spec" "template" "spec" "containers" list $live }}
{{- if eq $container.name "operator" }}
{{- range $container.args }}{{ if not (has . ($.Values.extraArgs | default list)) }}{{ $_ := set $flags (splitList "=" . | first) true }}{{ end }}{{ end }}
{{- end }}
{{- end }}
{{- $wide := true }}
{{- if not .Values.compatibilityVersion }}
{{- /* Without a release to look at: only the values of 0.1 had `controllers`. */}}
{{- $version := ternary "0.5" "0.1" (empty .Values.controllers) }}
{{- if .Release.IsUpgrade }}
{{- with lookup "v1" "Service" .Release.Namespace (printf "%s-metrics" (include "fedjob.operator" .)) }}
{{- $chart := dig "metadata" "labels" "helm.sh/chart" "" . }}
{{- $unmarked := ternary "0.1" "0.2" (eq $chart "fedjob-0.1.0") }}
{{- $version = dig "metadata" "annotations" "fedjob.dev/compatibility-version" $unmarked . }}
{{- end }}
{{- end }}
{{- $_ := set .Values "compatibilityVersion" $version }}
{{- $wide = not (hasKey $flags "--watch-namespaces") }}
{{- end }}
{{- $_ := set .Values "compatibilityVersion" (toString .Values.compatibilityVersion) }}
{{- $old := eq .Values.compatibilityVersion "0.1" }}
{{- if kindIs "invalid" .Values.rbac.clusterWide }}
{{- $_ := set .Values.rbac "clusterWide" (and $old $wide (empty .Values.rbac.namespaces) (empty .Values.rbac.granted)) }}
{{- end }}
{{- if kindIs "invalid" .Values.jobsAtOnce }}{{ $_ := set .Values "jobsAtOnce" (ternary 0 50 $old) }}{{ end }}
{{- /* Without the hub, the operator of 0.1 found no jobs. The present one would take itself for a remote site's. */}}
{{- if and .Values.controllers (not (has "hub" .Values.controllers)) }}{{ $_ := set .Values "replicas" 0 }}{{ end }}
{{- $image := .Values.serverImage }}
{{- if and $old (not (or $image.registry $image.repository $image.tag $image.digest)) }}
{{- $_ := set .Values "serverImage" .Values.runtimeImage }}
{{- else }}
{{- $_ := set $image "repository" ($image.repository | default "fedjob-server") }}
{{- end }}
{{- $allowed := .Values.server.allowed }}
{{- $unset := list }}
{{- range $name := list "max" "priorityClassNames" "tolerations" "nodeLabels" "serviceAnnotations" }}
{{- if kindIs "invalid" (index $allowed $name) }}{{ $unset = append $unset $name }}{{ $_ := unset $allowed $name }}{{ end }}
{{- end }}
{{- $initial := $allowed.initialModel | default dict }}
{{- if kindIs "invalid" $initial.images }}{{ $unset = append $unset "initialModel.images" }}{{ $_ := unset $initial "images" }}{{ end }}
{{- if and $old $unset }}{{ $_ := set $allowed "unrestricted" $unset }}{{ end }}
{{- end }}
{{- end }}

{{/* `helm upgrade --reuse-values` replaces this chart's defaults with the previous chart's, which lack later values.
files/values.yaml links to values.yaml, which templates cannot read. */}}
{{- define "fedjob.addLaterValues" -}}
{{- if not (and (hasKey (.Values.kms | default dict) "mount") (hasKey (.Values.gateway | default dict) "clusterDomain")) }}
{{- $defaults := .Files.Get "files/values.yaml" | fromYaml }}
{{- $later := pick $defaults "serverImage" "kms" "gateway" }}
{{- $_ := set $later "server" (pick $defaults.server "idleSeconds" "allowed") }}
{{- $_ := set $later "rbac" (pick $defaults.rbac "admission") }}
{{- $_ := include "fedjob.addMissing" (list .Values $later) }}
{{- end }}
{{- if not (hasKey (.Values.tracking | default dict) "resources") }}
{{- $_ := include "fedjob.addMissing" (list .Values (pick (.Files.Get "files/values.yaml" | fromYaml) "tracking")) }}
{{- end }}
{{- end }}

{{/* Like `merge`, but keeps false, 0 and "". Takes a list: the values, their defaults. */}}
{{- define "fedjob.addMissing" -}}
{{- $values := first . }}
{{- range $name, $default := last . }}
{{- if not (hasKey $values $name) }}{{ $_ := set $values $name $default }}
{{- else if and (kindIs "map" $default) (kindIs "map" (index $values $name)) }}{{ $_ := include "fedjob.addMissing" (list (index $values $name) $default) }}{{ end }}
{{- end }}
{{- end }}

{{/* Metadata of the operator's Service, by which later upgrades recognize the compatibility version. */}}
{{- define "fedjob.deprecatedMetadata" -}}
annotations:
  fedjob.dev/compatibility-version: {{ .Values.compatibilityVersion | quote }}
{{- end }}

{{/* Arguments of the operator. */}}
{{- define "fedjob.deprecatedArgs" -}}
{{- if eq .Values.compatibilityVersion "0.1" }}
- --compatibility-version=0.1
{{- else if eq .Values.compatibilityVersion "0.2" }}
- --compatibility-version=0.2
{{- end }}
{{- with .Values.controllers }}
- {{ printf "--controllers=%s" (join "," .) | quote }}
{{- end }}
{{- end }}

{{- define "fedjob.deprecatedNotes" -}}
{{- if eq .Values.compatibilityVersion "0.1" }}
This release keeps the defaults of fedjob 0.1 (compatibilityVersion).
{{- with .Values.server.allowed.unrestricted }} Jobs may use anything for their servers that these
values of server.allowed would restrict, until you set them ({{ join ", " . }}).{{ end }}
See "Adopt the current defaults" in docs/guides/hub-admin/upgrade.md.
{{ else if eq .Values.compatibilityVersion "0.2" }}
This release keeps an earlier default: jobs start once a quorum of sites has accepted them.
To make them wait for every site's decision, set compatibilityVersion to "0.5".
{{ end }}
{{- end }}
