# Restrictions on the operator's writes beyond RBAC, which cannot cover names unknown in advance or the contents of a Job. A
# test forges a request against each rule. The chart substitutes its own service account and namespace.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: fedjob-operator-children}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [secrets, configmaps, services, persistentvolumeclaims]}
    - {apiGroups: [""], apiVersions: [v1], operations: [DELETE], resources: [configmaps, persistentvolumeclaims]}
    - {apiGroups: [policy], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [poddisruptionbudgets]}
    - {apiGroups: [networking.k8s.io], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [networkpolicies]}
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE, DELETE], resources: [jobs]}
    - {apiGroups: [fedjob.dev], apiVersions: ["*"], operations: [CREATE, UPDATE, DELETE], resources: [sitejobs]}
  matchConditions:
  - {name: operator, expression: 'request.userInfo.username == "system:serviceaccount:fedjob-system:fedjob-operator"'}
  variables:
  - {name: written, expression: 'object == null ? oldObject : object'}
  - name: authority
    expression: request.resource.resource == "secrets" && request.namespace == "fedjob-system" && variables.written.metadata.name == "fedjob-authority"
  - name: siteKey
    expression: request.resource.resource == "secrets" && variables.written.metadata.name == "fedjob-site-key"
  - name: audit
    expression: request.resource.resource == "configmaps" && variables.written.metadata.name.matches("^fj-audit-[0-9]{6}$")
  - name: auditArchive
    expression: request.resource.resource == "persistentvolumeclaims" && variables.written.metadata.name == "fj-audit-archive"
  - name: siteClaim
    expression: >-
      request.resource.resource == "persistentvolumeclaims"
      && variables.written.metadata.?labels[?"fedjob.dev/role"].orValue("") in ["state", "records"]
      && variables.written.metadata.name.endsWith("-" + variables.written.metadata.labels["fedjob.dev/role"])
  - name: serverClaim
    expression: >-
      request.resource.resource == "persistentvolumeclaims"
      && variables.written.metadata.?labels[?"fedjob.dev/role"].orValue("") == "server"
      && (oldObject == null || oldObject.metadata.?labels[?"fedjob.dev/role"].orValue("") == "server")
  - name: cleanup
    expression: >-
      request.resource.resource == "jobs" && variables.written.metadata.?ownerReferences.orValue([]).exists(o,
      o.kind == "PersistentVolumeClaim" && variables.written.metadata.name == o.name + "-clean")
  - name: history
    expression: request.resource.resource == "configmaps" && variables.written.metadata.name.startsWith("fj-history.")
  - name: ledger
    expression: request.resource.resource == "configmaps" && variables.written.metadata.name in ["fj-ledger", "fj-ledger-head"]
  - name: studies
    expression: request.resource.resource == "configmaps" && variables.written.metadata.name == "fj-studies"
  - name: snapshots
    expression: request.resource.resource == "configmaps" && variables.written.metadata.name == "fj-snapshots"
  validations:
  - message: the operator may only write objects named fj-*, its CA and site keys
    expression: variables.authority || variables.siteKey || variables.written.metadata.name.startsWith("fj-")
  - message: objects of the operator must have the label app.kubernetes.io/managed-by=fedjob
    expression: variables.written.metadata.?labels[?"app.kubernetes.io/managed-by"].orValue("") == "fedjob"
  - message: the operator may only change objects with the label app.kubernetes.io/managed-by=fedjob
    expression: oldObject == null || oldObject.metadata.?labels[?"app.kubernetes.io/managed-by"].orValue("") == "fedjob"
  - message: objects of the operator must be owned by a FederatedJob or SiteJob
    expression: >-
      variables.authority || variables.siteKey || request.resource.resource == "sitejobs" || request.operation == "DELETE"
      || variables.written.metadata.?ownerReferences.orValue([]).exists(o, o.apiVersion.startsWith("fedjob.dev/"))
      || variables.audit || variables.auditArchive || variables.ledger || variables.history || variables.studies
      || variables.snapshots || variables.siteClaim || variables.serverClaim || variables.cleanup
  - message: the claims of a site's job have no owner, and one that is to be kept stays so
    expression: >-
      !variables.siteClaim || request.operation == "DELETE"
      || (object.metadata.?ownerReferences.orValue([]).size() == 0
      && (oldObject == null || !("fedjob.dev/keep" in oldObject.metadata.labels) || "fedjob.dev/keep" in object.metadata.labels))
  - message: the only claims that the operator may delete are those with a script's state, those without a volume, and those of servers
    expression: >-
      request.operation != "DELETE" || request.resource.resource != "persistentvolumeclaims" || variables.serverClaim
      || (variables.siteClaim && (dyn(oldObject).spec.?volumeName.orValue("") == ""
      || (oldObject.metadata.name.endsWith("-state") && !("fedjob.dev/keep" in oldObject.metadata.labels))))
  - message: the operator may not relabel a PersistentVolumeClaim as that of a server
    expression: >-
      request.resource.resource != "persistentvolumeclaims" || variables.serverClaim
      || variables.written.metadata.?labels[?"fedjob.dev/role"].orValue("") != "server"
  - message: the operator may only add records to a site's history, which have no owner
    expression: '!variables.history || (oldObject == null && object.metadata.?ownerReferences.orValue([]).size() == 0)'
  - message: the only ConfigMaps that the operator may delete are those of an audit log
    expression: >-
      request.operation != "DELETE" || request.resource.resource != "configmaps"
      || (variables.audit && oldObject.metadata.?labels[?"fedjob.dev/audit"].orValue("") == "true")
  - message: the operator may only append to an audit log, which has no owner
    expression: >-
      !variables.audit || request.operation == "DELETE" || (object.metadata.?ownerReferences.orValue([]).size() == 0
      && object.metadata.?labels[?"fedjob.dev/audit"].orValue("") == "true"
      && (oldObject == null
      || dyn(object).?data[?"entries.jsonl"].orValue("").startsWith(dyn(oldObject).?data[?"entries.jsonl"].orValue(""))))
  - message: the operator may only append to the ledger of privacy budgets, which has no owner
    expression: >-
      !variables.ledger || request.operation == "DELETE" || (object.metadata.?ownerReferences.orValue([]).size() == 0
      && (oldObject == null
      || dyn(object).?data[?"entries.jsonl"].orValue("").startsWith(dyn(oldObject).?data[?"entries.jsonl"].orValue(""))))
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: fedjob-operator-secrets}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [""], apiVersions: [v1], operations: [CREATE, UPDATE], resources: [secrets]}
  matchConditions:
  - {name: operator, expression: 'request.userInfo.username == "system:serviceaccount:fedjob-system:fedjob-operator"'}
  validations:
  - message: the operator may only write Secrets of type kubernetes.io/tls, and site keys of type Opaque
    expression: 'object.type == (object.metadata.name == "fedjob-site-key" ? "Opaque" : "kubernetes.io/tls")'
---
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: fedjob-operator-jobs}
spec:
  failurePolicy: Fail
  matchConstraints:
    resourceRules:
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE], resources: [jobs]}
  matchConditions:
  - {name: operator, expression: 'request.userInfo.username == "system:serviceaccount:fedjob-system:fedjob-operator"'}
  variables:
  - {name: pod, expression: object.spec.template.spec}
  - {name: containers, expression: 'variables.pod.containers + variables.pod.?initContainers.orValue([])'}
  validations:
  - message: pods of jobs must use the service account default, without a token
    expression: variables.pod.?serviceAccountName.orValue("default") == "default" && variables.pod.?automountServiceAccountToken.orValue(true) == false
  - message: pods of jobs must not share the network, PID or IPC namespace of their node
    expression: "!variables.pod.?hostNetwork.orValue(false) && !variables.pod.?hostPID.orValue(false) && !variables.pod.?hostIPC.orValue(false)"
  - message: pods of jobs may only mount ConfigMaps, PersistentVolumeClaims, emptyDirs, and Secrets named fj-*
    expression: >-
      variables.pod.?volumes.orValue([]).all(v, has(v.configMap) || has(v.persistentVolumeClaim) || has(v.emptyDir)
      || (has(v.secret) && v.secret.?secretName.orValue("").startsWith("fj-")))
  - message: pods of jobs must not run as root
    expression: variables.pod.?securityContext.?runAsNonRoot.orValue(false) == true
  - message: containers of jobs must be unprivileged and drop all capabilities
    expression: >-
      variables.containers.all(c, !c.?securityContext.?privileged.orValue(false) && !c.?securityContext.?allowPrivilegeEscalation.orValue(true)
      && c.?securityContext.?capabilities.?drop.orValue([]).exists(d, d == "ALL") && c.?securityContext.?capabilities.?add.orValue([]).size() == 0)
  - message: environment variables of jobs must be plain values or the pod's IP address, unless the Job has the label fedjob.dev/references
    expression: >-
      variables.containers.all(c, c.?envFrom.orValue([]).size() == 0 && c.?env.orValue([]).all(e, !has(e.valueFrom)
      || e.valueFrom.?fieldRef.?fieldPath.orValue("") == "status.podIP"
      || object.metadata.?labels[?"fedjob.dev/references"].orValue("") == "true"))
---
# Selects only Jobs with the label, so that others do not require a SitePolicy.
apiVersion: admissionregistration.k8s.io/v1
kind: ValidatingAdmissionPolicy
metadata: {name: fedjob-operator-references}
spec:
  failurePolicy: Fail
  paramKind: {apiVersion: fedjob.dev/v1alpha1, kind: SitePolicy}
  matchConstraints:
    objectSelector: {matchLabels: {fedjob.dev/references: "true"}}
    resourceRules:
    - {apiGroups: [batch], apiVersions: [v1], operations: [CREATE], resources: [jobs]}
  matchConditions:
  - {name: operator, expression: 'request.userInfo.username == "system:serviceaccount:fedjob-system:fedjob-operator"'}
  variables:
  - {name: pod, expression: object.spec.template.spec}
  - {name: containers, expression: 'variables.pod.containers + variables.pod.?initContainers.orValue([])'}
  - {name: rules, expression: 'params.spec.?rules.orValue([])'}
  - name: passwords
    expression: >-
      object.metadata.labels[?"fedjob.dev/role"].orValue("") != "query" ? []
      : params.spec.?data.orValue([]).map(d, d.?database.?passwordSecret.orValue(""))
  validations:
  - message: environment variables of jobs may only refer to Secrets and ConfigMaps listed in the SitePolicy, never to fedjob's own
    expression: >-
      variables.containers.all(c, c.?env.orValue([]).filter(e, has(e.valueFrom)).all(e,
      e.valueFrom.?fieldRef.?fieldPath.orValue("") == "status.podIP"
      || (has(e.valueFrom.secretKeyRef) && !e.valueFrom.secretKeyRef.name.startsWith("fj-")
      && !(e.valueFrom.secretKeyRef.name in ["fedjob-authority", "fedjob-site-key"])
      && (e.valueFrom.secretKeyRef.name in variables.passwords
      || variables.rules.exists(r, e.valueFrom.secretKeyRef.name in r.?secrets.orValue([]))))
      || (has(e.valueFrom.configMapKeyRef) && !e.valueFrom.configMapKeyRef.name.startsWith("fj-")
      && variables.rules.exists(r, e.valueFrom.configMapKeyRef.name in r.?configMaps.orValue([])))))
