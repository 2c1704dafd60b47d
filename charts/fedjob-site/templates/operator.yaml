{{- /* The operator of a site whose hub is in another cluster. It dials out; nothing connects to it but scrapes and probes.
files/site-role.yaml links to operator/site-role.yaml. */}}
{{- if include "fedjob-site.remote" . }}
{{- $labels := include "fedjob-site.labels" . | fromYaml }}
{{- $name := include "fedjob-site.operator" . }}
{{- $metrics := include "fedjob-site.metrics" . | fromYaml }}
{{- if .Values.joinCode }}
apiVersion: v1
kind: Secret
metadata:
  name: {{ include "fedjob-site.codeSecret" . | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
stringData:
  joinCode: {{ .Values.joinCode | quote }}
---
{{- end }}
apiVersion: v1
kind: ServiceAccount
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
automountServiceAccountToken: false
---
{{- $role := .Files.Get "files/site-role.yaml" | fromYaml }}
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
rules: {{- toYaml $role.rules | nindent 2 }}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: {{ $name | quote }}}
subjects:
  - {kind: ServiceAccount, name: {{ $name | quote }}, namespace: {{ .Release.Namespace | quote }}}
---
apiVersion: apps/v1
kind: Deployment
metadata:
  name: {{ $name | quote }}
  namespace: {{ .Release.Namespace | quote }}
  labels: {{- toYaml $labels | nindent 4 }}
spec:
  replicas: {{ .Values.operator.replicas | int64 }}
  selector:
    matchLabels: {{- include "fedjob-site.selector" . | nindent 6 }}
  template:
    metadata:
      labels: {{- merge (include "fedjob-site.selector" . | fromYaml) $labels (include "fedjob.outsideMesh" . | fromYaml) | toYaml | nindent 8 }}
      {{- if $metrics.annotateOperator }}
      annotations: {prometheus.io/scrape: "true", prometheus.io/port: "8080"}
      {{- end }}
    spec:
      serviceAccountName: {{ $name | quote }}
      automountServiceAccountToken: true
      enableServiceLinks: false
      tolerations:  # by default, a lost node would keep the site offline for five minutes
        - {key: node.kubernetes.io/not-ready, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
        - {key: node.kubernetes.io/unreachable, operator: Exists, effect: NoExecute, tolerationSeconds: 30}
      securityContext: {{- include "fedjob-site.podSecurity" . | nindent 8 }}
      {{- $pull := include "fedjob-site.pull" . | fromJson }}
      {{- with $pull.secrets }}
      imagePullSecrets:
        {{- range . }}
        - name: {{ . | quote }}
        {{- end }}
      {{- end }}
      containers:
        - name: operator
          image: {{ $pull.image | quote }}
          imagePullPolicy: {{ .Values.operator.image.pullPolicy | quote }}
          command: [python, -m, fedjob_operator]
          args: {{- include "fedjob-site.operatorArgs" . | nindent 12 }}
          env: {{- include "fedjob-site.operatorEnv" . | nindent 12 }}
          ports:
            - {name: metrics, containerPort: 8080, protocol: TCP}
          lifecycle:  # time to see the rest of an uninstall, and to tell the hub
            preStop: {sleep: {seconds: 5}}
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
          resources: {{- toYaml .Values.operator.resources | nindent 12 }}
          securityContext: {allowPrivilegeEscalation: false, readOnlyRootFilesystem: true, capabilities: {drop: [ALL]}}
          terminationMessagePolicy: FallbackToLogsOnError
          volumeMounts:
            - {name: tmp, mountPath: /tmp}
            - {name: join-code, mountPath: /etc/fedjob, readOnly: true}
      volumes:
        - name: tmp  # Python's ssl module loads keys only from files
          emptyDir: {medium: Memory, sizeLimit: 16Mi}
        - name: join-code  # needed until the site is enrolled
          secret: {secretName: {{ include "fedjob-site.codeSecret" . | quote }}, optional: true}
{{- end }}
