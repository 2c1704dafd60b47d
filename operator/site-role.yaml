# Permissions of the operator of a site in another cluster than its hub, all in the site's own namespace.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fedjob-site}
rules:
- {apiGroups: [fedjob.dev], resources: [sitejobs], verbs: [list, watch, create, patch, delete]}
- {apiGroups: [fedjob.dev], resources: [sitepolicies], verbs: [list, watch]}
- {apiGroups: [fedjob.dev], resources: [sitejobs/status, sitepolicies/status], verbs: [patch]}
- {apiGroups: [fedjob.dev], resources: [sitejobs/finalizers], verbs: [update]}
- {apiGroups: [batch], resources: [jobs], verbs: [list, watch, create, delete]}
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
- {apiGroups: [""], resources: [services, configmaps], verbs: [list, create, patch]}
- {apiGroups: [""], resources: [configmaps], verbs: [delete]}  # of the audit log, once they are archived
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [list, create, patch, delete]}  # of jobs, and the archive
- {apiGroups: [""], resources: [secrets], verbs: [get, create, patch]}
- {apiGroups: [""], resources: [events], verbs: [list, create]}
- {apiGroups: [""], resources: [limitranges], verbs: [list]}  # for default requests, and to name the one that refuses a pod
- {apiGroups: [""], resources: [namespaces], verbs: [get]}  # its UID tells the hub a copy of the site apart
- {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, create, patch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
