# Helm values of a demo hub, which runs jobs in the namespace default and serves three sites in its own cluster.
replicas: 1
rbac:
  namespaces: [default]
  granted: [hospital-a, hospital-b, hospital-c]
