{{- $_ := include "fedjob.completeValues" . -}}
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ include "fedjob.operator" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
spec:
  replicas: {{ .Values.replicas | int64 }}
  selector:
    matchLabels: {{- include "fedjob.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "fedjob.own" . | fromYaml) .Values.podLabels .Values.commonLabels (include "fedjob.outsideMesh" . | fromYaml) | toYaml | nindent 8 }}
      {{- $notes := dict }}
      {{- if include "fedjob.annotated" (list .Values .Values.metrics.serviceMonitor) }}
      {{- $notes = dict "prometheus.io/scrape" "true" "prometheus.io/port" "8080" }}
      {{- end }}
      {{- with merge (dict) .Values.podAnnotations $notes }}
      annotations: {{- toYaml . | nindent 8 }}
      {{- end }}
    spec:
      serviceAccountName: {{ include "fedjob.account" . | quote }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      terminationGracePeriodSeconds: 30
      securityContext: {{- include "fedjob.podSecurity" . | nindent 8 }}
      {{- with .Values.imagePullSecrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      containers:
        - name: operator
          image: {{ include "fedjob.operatorImage" . | quote }}
          imagePullPolicy: {{ .Values.image.pullPolicy | quote }}
          command: [python, -m, fedjob_operator]
          args:
            - {{ printf "--server-image=%s" (include "fedjob.serverImage" .) | quote }}
            - {{ printf "--query-image=%s" (include "fedjob.operatorImage" .) | quote }}
            - {{ printf "--runtime-image=%s" (include "fedjob.runtimeImage" .) | quote }}
            - {{ printf "--trust-domain=%s" .Values.trustDomain | quote }}
            - {{ printf "--workers=%d" (int64 .Values.workers) | quote }}
            {{- if and .Values.rbac.create .Values.rbac.admission }}
            - {{ printf "--submitter-policy=%s" (include "fedjob.submitterPolicy" .) | quote }}
            {{- end }}
            - {{ printf "--keep-results-days=%d" (int64 .Values.keepResultsDays) | quote }}
            {{- with .Values.jobsAtOnce }}
            - {{ printf "--jobs-at-once=%d" (int64 .) | quote }}
            {{- end }}
            - {{ printf "--scrape-annotations=%s" (include "fedjob.annotated" (list .Values .Values.metrics.podMonitor) | default "no") | quote }}
            {{- if eq (toString .Values.storeReports) "false" }}
            - --store-reports=no
            {{- end }}
            - {{ printf "--server-requests=%s" (include "fedjob.amounts" .Values.server.resources.requests) | quote }}
            - {{ printf "--server-limits=%s" (include "fedjob.amounts" .Values.server.resources.limits) | quote }}
            - {{ printf "--server-bounds=%s" (include "fedjob.serverBounds" .) | quote }}
            - {{ printf "--server-idle-seconds=%d" (int64 .Values.server.idleSeconds) | quote }}
            {{- if .Values.tracking.destinations }}
            - {{ printf "--tracking=%s" (include "fedjob.tracking" .) | quote }}
            {{- end }}
            {{- with .Values.server.storageClassName }}
            - {{ printf "--storage-class=%s" . | quote }}
            {{- end }}
            - {{ printf "--hub-url=https://%s.%s.svc:8443" (include "fedjob.hub" .) .Release.Namespace | quote }}
            {{- with .Values.gateway.address }}
            - {{ printf "--gateway-address=%s" . | quote }}
            - {{ printf "--site-chart=%s" (include "fedjob.siteChart" $) | quote }}
            {{- end }}
            {{- if .Values.kms.address }}
            - {{ printf "--kms-address=%s" .Values.kms.address | quote }}
            - {{ printf "--kms-mount=%s" .Values.kms.mount | quote }}
            - {{ printf "--kms-key=%s" .Values.kms.key | quote }}
            - {{ printf "--kms-login-path=%s" .Values.kms.login.path | quote }}
            - {{ printf "--kms-role=%s" .Values.kms.login.role | quote }}
            - --kms-token-file=/var/run/kms/token
            {{- if .Values.kms.caBundle.configMap }}
            - --kms-ca-file=/var/run/kms/ca.crt
            {{- end }}
            {{- end }}
            {{- with include "fedjob.watched" . }}
            - {{ printf "--watch-namespaces=%s" . | quote }}
            {{- end }}
            {{- with .Values.imagePullSecrets }}
            - {{ printf "--image-pull-secrets=%s" (join "," .) | quote }}
            {{- end }}
            {{- with .Values.caBundle.configMap }}
            - {{ printf "--ca-bundle=%s" . | quote }}
            - {{ printf "--ca-bundle-key=%s" $.Values.caBundle.key | quote }}
            {{- end }}
            {{- with .Values.metrics.scrapeFrom }}
            - {{ printf "--scrape-from=%s" (join "," .) | quote }}
            {{- end }}
            {{- if ne (join "," .Values.webhookHosts) "hooks.slack.com" }}
            - {{ printf "--webhook-hosts=%s" (join "," .Values.webhookHosts) | quote }}
            {{- end }}
            {{- $dns := include "fedjob.dns" . | fromYaml }}
            - {{ printf "--dns=%s" (toJson $dns.peers | replace "$" "$$") | quote }}
            - {{ printf "--dns-ports=%s" (include "fedjob.numbers" $dns.ports) | quote }}
            - {{ printf "--job-pods=%s" (include "fedjob.jobPods" .) | quote }}
            {{- with .Values.jobs.tcpBufferMiB }}
            {{- include "fedjob.requireSysctls" (list $ "jobs.tcpBufferMiB") }}
            - {{ printf "--tcp-buffer-mib=%d" (int64 .) | quote }}
            {{- end }}
            {{- with .Values.extraArgs }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          env:
            - {name: POD_NAME, valueFrom: {fieldRef: {fieldPath: metadata.name}}}
            - {name: POD_NAMESPACE, valueFrom: {fieldRef: {fieldPath: metadata.namespace}}}
            - {name: PYTHONUNBUFFERED, value: "1"}
            - {name: PYTHONDONTWRITEBYTECODE, value: "1"}
            - {name: HOME, value: /tmp}
            {{- with .Values.extraEnv }}
            {{- toYaml . | nindent 12 }}
            {{- end }}
          ports:
            - {name: metrics, containerPort: 8080, protocol: TCP}
            - {name: reports, containerPort: 8443, protocol: TCP}
            - {name: enrolment, containerPort: 8444, protocol: TCP}
          startupProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 2
            failureThreshold: 60
          livenessProbe:
            httpGet: {path: /healthz, port: metrics}
            periodSeconds: 10
            timeoutSeconds: 5
            failureThreshold: 3
          readinessProbe:
            httpGet: {path: /readyz, port: metrics}
            periodSeconds: 5
            timeoutSeconds: 5
          resources: {{- toYaml .Values.resources | nindent 12 }}
          securityContext: {{- include "fedjob.containerSecurity" . | nindent 12 }}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            {{- if .Values.kms.address }}
            - {name: kms, mountPath: /var/run/kms, readOnly: true}
            {{- end }}
      volumes:
        - name: tmp  # Python's ssl module loads keys only from files
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        {{- if .Values.kms.address }}
        - name: kms
          projected:
            sources:
              # With an audience of its own, the KMS cannot use the token at the API server.
              - serviceAccountToken: {path: token, audience: {{ .Values.kms.login.audience | quote }}, expirationSeconds: 3600}
              {{- with .Values.kms.caBundle.configMap }}
              - configMap:
                  name: {{ . | quote }}
                  items: [{key: {{ $.Values.kms.caBundle.key | quote }}, path: ca.crt}]
              {{- end }}
        {{- end }}
      {{- include "fedjob.scheduling" . | nindent 6 }}
      topologySpreadConstraints:
        {{- with .Values.topologySpreadConstraints }}
        {{- toYaml . | nindent 8 }}
        {{- else }}
        - maxSkew: 1
          topologyKey: kubernetes.io/hostname
          whenUnsatisfiable: ScheduleAnyway
          labelSelector:
            matchLabels: {{- include "fedjob.selector" . | nindent 14 }}
        {{- end }}
{{- if and .Values.podDisruptionBudget.enabled (gt (int .Values.replicas) 1) }}
---
apiVersion: policy/v1
kind: PodDisruptionBudget
metadata:
  name: {{ include "fedjob.operator" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- include "fedjob.labels" . | nindent 4 }}
spec:
  maxUnavailable: 1
  unhealthyPodEvictionPolicy: AlwaysAllow
  selector:
    matchLabels: {{- include "fedjob.selector" . | nindent 6 }}
{{- end }}
