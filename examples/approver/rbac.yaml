# Permissions of approve.py, in the site's namespace.
apiVersion: v1
kind: ServiceAccount
metadata: {name: register-approver}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: Role
metadata: {name: register-approver}
rules:
  - {apiGroups: [fedjob.dev], resources: [sitejobs], verbs: [list, patch]}
---
apiVersion: rbac.authorization.k8s.io/v1
kind: RoleBinding
metadata: {name: register-approver}
roleRef: {apiGroup: rbac.authorization.k8s.io, kind: Role, name: register-approver}
subjects:
  - {kind: ServiceAccount, name: register-approver}
