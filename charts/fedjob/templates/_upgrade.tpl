{{/* Fails, with the flags to add, if the values of an installed release would silently change their meaning. */}}
{{- define "fedjob.checkUpgrade" -}}
{{- $steps := dict "reasons" list "flags" list }}
{{- $_ := include "fedjob.findRemovedValues" (list .Values $steps) }}
{{- if include "fedjob.hasOtherDefaults" . }}{{ $_ := include "fedjob.findUnsetValues" (list .Values $steps) }}{{ end }}
{{- if $steps.reasons }}
{{- $remedy := "Make these changes in your values, or repeat the command with:" }}
{{- fail (printf "the release's values need changes:\n\n- %s\n\n%s\n\n  %s" (join "\n- " $steps.reasons) $remedy (join " \\\n  " $steps.flags)) }}
{{- end }}
{{- end }}

{{/* Adds a reason and its flags. Takes a list: the steps, the reason, the flags. */}}
{{- define "fedjob.addStep" -}}
{{- $steps := index . 0 }}
{{- $_ := set $steps "reasons" (append $steps.reasons (index . 1)) }}
{{- $_ := set $steps "flags" (concat $steps.flags (slice . 2)) }}
{{- end }}

{{/* Takes a list: the values, the steps. The flags empty a value, as null would not remove it under --reuse-values. */}}
{{- define "fedjob.findRemovedValues" -}}
{{- $values := first . }}
{{- $steps := last . }}
{{- if $values.compatibilityVersion }}
{{- $why := "compatibilityVersion no longer exists, so delete it. New jobs wait for every site's decision unless they set startWhen to Quorum." }}
{{- $_ := include "fedjob.addStep" (list $steps $why "--set-string compatibilityVersion=") }}
{{- end }}
{{- with $values.controllers }}
{{- $_ := include "fedjob.addStep" (list $steps "controllers no longer exists, so delete it." "--set controllers=") }}
{{- /* Reused values that have `controllers` can lack this one, which `addMissing` does not restore. */}}
{{- if not (hasKey $values.rbac "admission") }}
{{- $_ := include "fedjob.addStep" (list $steps "rbac.admission has no value, so no admission policies would be installed." "--set rbac.admission=true") }}
{{- end }}
{{- if not (has "hub" .) }}
{{- $_ := include "fedjob.addStep" (list $steps "Without the controller hub, the operator had no replicas." "--set replicas=0") }}
{{- else if not (has "site" .) }}
{{- $flags := list }}
{{- range $at, $argument := append $values.extraArgs "--controllers=hub" }}
{{- $flags = append $flags (printf "--set-literal 'extraArgs[%d]=%s'" $at $argument) }}
{{- end }}
{{- $why := "To run no sites in this cluster, add --controllers=hub to extraArgs." }}
{{- $_ := include "fedjob.addStep" (concat (list $steps $why) $flags) }}
{{- end }}
{{- end }}
{{- end }}

{{/* "yes" if the release runs with the defaults of the chart 0.1.0. An upgrade removes each sign of that. */}}
{{- define "fedjob.hasOtherDefaults" -}}
{{- $live := dict }}
{{- if .Release.IsUpgrade }}{{ $live = lookup "v1" "Service" .Release.Namespace (printf "%s-metrics" (include "fedjob.operator" .)) }}{{ end }}
{{- $isInstalled := eq (dig "metadata" "labels" "helm.sh/chart" "" $live) "fedjob-0.1.0" }}
{{- $isMarked := eq (dig "metadata" "annotations" "fedjob.dev/compatibility-version" "" $live) "0.1" }}
{{- $isChosen := eq (toString .Values.compatibilityVersion) "0.1" }}
{{- /* `helm template` sees no release. Only the values.yaml of that chart had `controllers`. */}}
{{- $isCopied := and .Values.controllers (not $live) (not .Values.compatibilityVersion) }}
{{- if or $isInstalled $isMarked $isChosen $isCopied }}yes{{ end -}}
{{- end }}

{{/* Finds the values whose defaults differ from those of the chart 0.1.0. Takes a list: the values, the steps. */}}
{{- define "fedjob.findUnsetValues" -}}
{{- $values := first . }}
{{- $steps := last . }}

{{- if and (kindIs "invalid" $values.rbac.clusterWide) (not $values.rbac.namespaces) (not $values.rbac.granted) }}
{{- $why := "The operator has watched every namespace, and would now watch only its own. Keep that with rbac.clusterWide, or list the namespaces of jobs and sites in rbac.namespaces instead." }}
{{- $_ := include "fedjob.addStep" (list $steps $why "--set rbac.clusterWide=true") }}
{{- end }}

{{- /* Beside `controllers`, the 0 may be a default that lasts only while every upgrade uses --reuse-values. */}}
{{- if or (kindIs "invalid" $values.jobsAtOnce) (and $values.controllers (not $values.jobsAtOnce)) }}
{{- $_ := include "fedjob.addStep" (list $steps "jobsAtOnce has been 0, no limit, and would now be 50." "--set jobsAtOnce=0") }}
{{- end }}

{{- if not (values $values.serverImage | compact) }}
{{- $fields := list }}
{{- range $name, $value := $values.runtimeImage }}{{ if $value }}{{ $fields = append $fields (printf "serverImage.%s=%s" $name $value) }}{{ end }}{{ end }}
{{- $why := "Servers have used runtimeImage, and would now use the smaller image fedjob-server. If your registry has it, set serverImage.repository to that instead." }}
{{- $_ := include "fedjob.addStep" (list $steps $why (printf "--set-string %s" (join "," $fields))) }}
{{- end }}

{{- $allowed := $values.server.allowed }}
{{- $flags := list }}
{{- range $name, $none := dict "max" "{}" "nodeLabels" "{}" "priorityClassNames" "[]" "serviceAnnotations" "[]" "tolerations" "[]" }}
{{- if kindIs "invalid" (index $allowed $name) }}{{ $flags = append $flags (printf "--set-json 'server.allowed.%s=%s'" $name $none) }}{{ end }}
{{- end }}
{{- if kindIs "invalid" $allowed.initialModel.images }}{{ $flags = append $flags "--set-json 'server.allowed.initialModel.images=[]'" }}{{ end }}
{{- if $flags }}
{{- $why := "An unset value of server.allowed has allowed everything, and would now allow nothing. List what jobs need for their servers; a job that needs more waits with the reason ServerNotAllowed." }}
{{- $_ := include "fedjob.addStep" (concat (list $steps $why) $flags) }}
{{- end }}
{{- end }}
