# Permissions of the operator in the namespaces that it watches. A test checks that it uses each of them.
apiVersion: rbac.authorization.k8s.io/v1
kind: ClusterRole
metadata: {name: fedjob-operator}
rules:
- {apiGroups: [fedjob.dev], resources: [federatedjobs], verbs: [get, list, watch, delete]}
- {apiGroups: [fedjob.dev], resources: [federatedjobs/status, sitejobs/status, sitepolicies/status], verbs: [patch]}
- {apiGroups: [fedjob.dev], resources: [federatedjobs/finalizers, sitejobs/finalizers], verbs: [update]}
- {apiGroups: [fedjob.dev], resources: [federatedsites, sitepolicies], verbs: [list, watch]}
- {apiGroups: [fedjob.dev], resources: [sitejobs], verbs: [list, watch, create, patch, delete]}
- {apiGroups: [fedjob.dev], resources: [jobreports], verbs: [create, patch]}
- {apiGroups: [fedjob.dev], resources: [sitecatalogs], verbs: [list, create, patch, delete]}
- {apiGroups: [batch], resources: [jobs], verbs: [list, watch, create, delete]}
- {apiGroups: [""], resources: [pods], verbs: [list, watch]}
- {apiGroups: [""], resources: [services, configmaps, persistentvolumeclaims], verbs: [list, create, patch]}
- {apiGroups: [""], resources: [configmaps], verbs: [delete]}  # of an audit log, once they are archived
- {apiGroups: [""], resources: [persistentvolumeclaims], verbs: [update, delete]}  # of past jobs
- {apiGroups: [""], resources: [secrets], verbs: [get, create, patch]}
- {apiGroups: [""], resources: [events], verbs: [list, create]}
- {apiGroups: [""], resources: [limitranges], verbs: [list]}  # for default requests, and to name the one that refuses a pod
- {apiGroups: [policy], resources: [poddisruptionbudgets], verbs: [list, create, patch]}
- {apiGroups: [networking.k8s.io], resources: [networkpolicies], verbs: [list, create, patch]}
---
# Permissions in the operator's own namespace: the Lease, the status of FederatedSites, and the rotation of the CA.
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: fedjob-operator, namespace: fedjob-system}
rules:
- {apiGroups: [fedjob.dev], resources: [federatedsites/status], verbs: [patch]}
- {apiGroups: [coordination.k8s.io], resources: [leases], verbs: [get, create, update]}
- {apiGroups: [""], resources: [secrets], resourceNames: [fedjob-authority], verbs: [update]}
