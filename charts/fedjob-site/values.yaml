# `hack/chart-readme` copies the comment above each value into README.md. values.schema.json rejects unknown
# values.

# Labels for every object of the release, such as a cost center, in addition to the chart's own. For
# kube-prometheus-stack, add `release` with the name of its Helm release, or it ignores the monitors and rules.
commonLabels: {}

# Join code of a hub in another cluster, from its administrator (`fedjob site invite`). With it, the release
# includes the site's own operator, which connects to the hub. `site`, `hub` and `rbac` do not apply then.
joinCode: ""

# Secret in the release's namespace with the join code under the key joinCode, instead of `joinCode`.
joinCodeSecret: ""

site:
  # Name by which jobs refer to the site. Required, unless there is a join code, which has the name.
  name: ""
  # Name of the organization, for people.
  displayName: ""

hub:
  # Namespace of the hub's operator.
  namespace: fedjob-system
  # Register the site with the hub: create its FederatedSite. Requires permission to write FederatedSites in
  # the hub's namespace. If false, the release notes print the FederatedSite for the hub's administrator.
  register: false
  # The hub's approval of the site. Jobs cannot use a site that is not approved.
  approved: true
  # Namespaces whose jobs may use the site.
  allowedNamespaces: []

# Spec of the SitePolicy: what may run at this site. Without rules, nothing runs.
policy:
  # Stop all clients at once and accept no further jobs. Null: false, unless the SitePolicy was suspended with kubectl;
  # neither an upgrade nor a GitOps sync undoes that.
  suspend: null
  # Limits that hold for every job, whichever rule matches: resources, rounds, what a job may choose
  # (priority class, queue, tolerations), and what leaves the site (exchange: minSites, metrics, peerEncryption,
  # secureAggregation, lastWords, scriptLog, losslessDeltas, minCount, pooledThresholds).
  limits: {}
  # Deprecated: use `limits`. If both set a field, the stricter value applies.
  floor: {}
  # What the site adds to the pods of every job: runtimeClassName, nodeSelector, tolerations, env, labels,
  # annotations, imageMirrors (which also apply to `operator.image`), stateClaim. Only for pods that request a GPU:
  # gpuRuntimeClassName, gpuNodeSelector, gpuTolerations, gpuTypes.
  pods: {}
  # Namespaces that may scrape the metrics of jobs' pods (scrapeFrom). Unset: those of `metrics.scrapeFrom`.
  metrics: {}
  # Sites of this cluster with which clients of the same job may connect directly (namespaces), and pinned keys
  # of other sites (keys). Empty: none.
  peers: {}
  # Storage of the clients' audit logs and of the operator's archive (claim), such as an entry of `claims`. Empty:
  # clients use `pods.stateClaim`, or else each job's claim from `storage`; the operator creates one when it needs it.
  audit: {}
  # Storage of each job's final model and of its script's files (claim), such as an entry of `claims`. Empty: each job's
  # claim from `storage`.
  outputs: {}
  # Base models of jobs: accept (Any, Copies or None), claim, quota, copies (digest, claim, subPath). Empty: up to 100Gi
  # are kept on `pods.stateClaim` or `outputs.claim`; without these, each pod downloads its own.
  bases: {}
  # Issuers of tokens that rules can require: name, issuer, audience, jwks, usernameClaim.
  issuers: []
  # Privacy budgets that entries of `data` refer to: name, epsilon, delta, unit, metrics. They need `storage` or
  # `pods.stateClaim`. What is spent is not part of the release, and outlasts it.
  budgets: []
  # Entries of `data` to publish to the teams that may use them: name, description, schema (a Table Schema as JSON text).
  catalog: []
  # Slack, Mattermost or Teams webhook that announces waiting jobs: secret (a Secret with the key url), consoleUrl, direct.
  webhook: {}
  # Rules, tried in order; `kubectl explain sitepolicy.spec.rules` describes their fields.
  rules: []

# Datasets of the site: name (as jobs refer to it), claim (a PersistentVolumeClaim in this namespace),
# version, budget, subPath, readOnly (default true), supplementalGroups (group IDs that may read the files), runAsUser,
# runAsGroup, fsGroup (lets the kubelet change the group and mode of every file of a writable volume). A
# database has, in place of a claim, database: url, passwordSecret, timeoutSeconds, maxRows, maxBytes. The hub sees only
# names and versions.
data: []

# CA certificates that training scripts trust for HTTPS, such as a company's own: configMap (in this
# namespace) and key (default ca.crt). The bundle replaces the public CAs; include them if scripts need
# them.
caBundle: {}

# The PersistentVolumeClaims that the operator creates for each job, in place of those that `policy` does not name. Neither
# uninstalling nor the deletion of a job removes them.
storage:
  # Give each job a claim for its script's state, and one for its outputs and its audit log. If false, these are lost
  # with the pod.
  enabled: true
  # StorageClass of the claims. Empty: the cluster's default.
  storageClassName: ""
  # ReadWriteOnce or ReadWriteMany. A script on several nodes gets claims only with ReadWriteMany.
  accessMode: ReadWriteOnce
  # Size of the claim for the script's state. A job with a higher limit of ephemeral-storage gets that instead.
  stateSize: 20Gi
  # Size of the claim for the final model, the script's outputs, its audit log and its privacy records. The operator
  # never deletes it.
  recordsSize: 10Gi
  # Days after which the state of a complete or deleted job is deleted, unless it has weights that the hub lacks.
  keepDays: 14

# PersistentVolumeClaims to create, for existing volumes or new ones: name, size, storageClassName, volumeName,
# accessModes. They are kept when the release is uninstalled.
claims: []

rbac:
  # Grant the hub's operator its permissions in this namespace. Needed if the hub lists the namespace in
  # `rbac.granted`; redundant if it has `rbac.clusterWide`. Null: true.
  grant: null
  # Who may approve jobs, besides the namespace's admins: subjects of a RoleBinding, such as {kind: Group,
  # name: data-governance, apiGroup: rbac.authorization.k8s.io}.
  approvers: []
  # Service account of the hub's operator, in `hub.namespace`.
  serviceAccount: fedjob-operator

# The site's operator, for a hub in another cluster. The console and `helm test` also use its image.
operator:
  # Replicas. One of them works, the others take over if it fails.
  replicas: 1
  image:
    # Registry of the operator's image, such as registry.example/team. Empty: that of the released chart, or in a
    # clone localhost, as `make images` names them; none for a repository other than fedjob's own.
    registry: ""
    # Repository of the operator's image.
    repository: fedjob-operator
    # Tag. Empty: the chart's appVersion.
    tag: ""
    # Digest, sha256:…; takes precedence over the tag.
    digest: ""
    # Pull policy: Always, IfNotPresent or Never.
    pullPolicy: IfNotPresent
  # Requests and limits of the operator.
  resources:
    requests: {cpu: 50m, memory: 128Mi}
    limits: {memory: 384Mi}
  # Additional arguments; `python -m fedjob_operator --help` lists them.
  extraArgs: []
  # Additional environment variables, with `value` or `valueFrom`. For a proxy, use `proxy` instead.
  extraEnv: []

# The web console in which people approve jobs, behind your OpenID Connect login. It has the image of `operator`.
console:
  # Address at which people open the console, such as https://fedjob.example.org. Register URL/login as the client's
  # redirect URI. Empty: no console is installed.
  url: ""
  # Issuer of your OpenID Connect provider, exactly as in its tokens.
  issuer: ""
  # Groups whose members may read, approve, deny and stop jobs. No other person can log in.
  approvers: []
  # ID of the console's client at the provider.
  clientId: fedjob-console
  # Secret in the release's namespace with the client's secret under the key clientSecret. Empty: a public client.
  secret: ""
  # Scopes to request beside openid. Some providers need groups, or offline_access to renew a login.
  scopes: [email, profile]
  # Claim with the person's name. With email, an address that is marked as unverified is refused.
  usernameClaim: email
  # Claim of the ID token with the person's groups.
  groupsClaim: groups
  caBundle:
    # ConfigMap in the release's namespace with the CAs of the provider. Empty: the CAs of the image.
    configMap: ""
    # Key that holds the certificates.
    key: ca.crt
  # Secret of the type kubernetes.io/tls for `console.url`. Without an Ingress, the console serves TLS with it.
  # Empty: the default certificate of the ingress controller, or else plain HTTP for a proxy of your own.
  tlsSecret: ""
  ingress:
    # Create an Ingress for `console.url`, unless its host is localhost.
    enabled: true
    # Class of the Ingress. Empty: the cluster's default.
    className: ""
    # Annotations of the Ingress, such as those of cert-manager.
    annotations: {}
  service:
    # Type of the Service: ClusterIP, NodePort or LoadBalancer.
    type: ClusterIP
    # Port on the nodes. 0: assigned by the cluster.
    nodePort: 0
    # Annotations of the Service, such as the one that makes a load balancer internal.
    annotations: {}
  # Requests and limits of the console.
  resources:
    requests: {cpu: 20m, memory: 128Mi}
    limits: {memory: 512Mi}
  # Additional environment variables, such as HTTPS_PROXY for the provider, with NO_PROXY for the API server.
  extraEnv: []

# Names of pull secrets for the pods of the site's operator and of jobs. They must exist in the release's namespace.
imagePullSecrets: []

# Largest send and receive buffer of a client's connection, in MiB, for a far hub in another cluster: 64 fills 1 Gbit/s
# at a round trip of 200 ms. Sets sysctls of the pod, which requires Kubernetes 1.32. 0: as on the node.
tcpBufferMiB: 0

# User and groups of the pods of the site's operator and of jobs: runAsUser, runAsGroup, fsGroup. Each is 65532 unless
# set, or left out with `omitUserIDs`. In the hub's cluster, only for the console.
podSecurityContext: {}

# Set no user and group IDs on the pods of the site's operator and of jobs, for a platform that assigns them. In the
# hub's cluster, only for the console. Null: true on OpenShift.
omitUserIDs: null

proxy:
  # HTTP proxy through which the site's operator and the clients of jobs reach the hub, such as
  # http://proxy.example:3128. It must allow CONNECT to the hub's address. Empty: no proxy.
  url: ""
  # Secret in the release's namespace with the proxy's URL under the key url, instead of `proxy.url`, for a URL with
  # user and password (http://USER:PASSWORD@HOST:PORT).
  secret: ""

metrics:
  # Namespaces whose pods may scrape the site's operator and the clients of jobs, typically that of your Prometheus.
  # Empty: those of `policy.metrics.scrapeFrom`.
  scrapeFrom: []
  # Put prometheus.io/scrape annotations on the pods of the site's operator and of its jobs: Always, Never, or Auto,
  # which adds them if a namespace may scrape and no monitor below finds the pods. In the hub's cluster, the hub's
  # chart decides.
  annotations: Auto
  serviceMonitor:
    # Create a Service and a ServiceMonitor for the site's operator, if the site has one. Requires the Prometheus
    # operator.
    enabled: false
    # Labels of the ServiceMonitor; Prometheus may select monitors by them.
    labels: {}
    # Scrape interval.
    interval: 30s
  podMonitor:
    # Create a PodMonitor for the clients of jobs. Requires the Prometheus operator.
    enabled: false
    # Labels of the PodMonitor.
    labels: {}
    # Scrape interval.
    interval: 30s
  prometheusRule:
    # Create a PrometheusRule with the alerts of this site. Requires the Prometheus operator.
    enabled: false
    # Labels of the PrometheusRule.
    labels: {}
    # URL of your copy of docs/guides/on-call/site-alerts.md. Each alert's runbook_url is this URL plus the anchor of
    # the alert. Empty: no runbook_url.
    runbookUrl: ""

networkPolicy:
  # Admit no connections to the site's operator except scrapes from `metrics.scrapeFrom`. Its own connections are not
  # restricted. Also deny all traffic to scripts by default. Each pod of a job always has its own NetworkPolicy.
  enabled: true
  # DNS servers that the pods of jobs may query, as peers of a NetworkPolicy. The kube-dns entry stands for the cluster's
  # DNS service, including NodeLocal DNSCache, Cloud DNS for GKE and OpenShift's. If names do not resolve, add an ipBlock
  # with the nameserver in a pod's /etc/resolv.conf. Empty: none.
  dns:
    - namespaceSelector: {matchLabels: {kubernetes.io/metadata.name: kube-system}}
      podSelector: {matchLabels: {k8s-app: kube-dns}}
  # Ports of the DNS pods, not of the Service in front of them, over UDP and TCP.
  dnsPorts: [53]
  # Addresses of the hub or of the proxy, to which the pods of jobs may connect, such as 203.0.113.7/32. Empty: any
  # address, but only at the port of the hub or of the proxy.
  hubCIDRs: []

# The trial pod of `helm test`, which has the settings of a script's pod.
test:
  # Resource of the GPU to compute on, such as amd.com/gpu, or None. Auto: the GPU in `policy.limits.pod.maxPerJob`, else
  # nvidia.com/gpu if `policy.pods` has a setting for GPUs, else none.
  gpu: Auto
  # Entry of `policy.pods.gpuTypes` to request. Empty: the first, if there is one.
  gpuType: ""
  # Image with this release of fedjob, and with PyTorch for a GPU. Empty: without a GPU, `operator.image`. With one, the
  # hub's default image in its own cluster, and elsewhere fedjob-runtime with the tag VERSION-cuda, beside `operator.image`.
  image: ""
  # Entry of `data` that the pod mounts read-only, with that entry's user and groups. Empty: none.
  data: ""
  # As spec.scheduling of a job, for a namespace that requires a queueName or a priorityClassName.
  scheduling: {}
  # Longest wait for a new node, the image and the result. Give `helm test` a longer --timeout.
  timeoutSeconds: 1500
