# Values for a hub on one node, with jobs in the namespace default. Also set gateway.address to NODE:30443.
replicas: 1
rbac: {namespaces: [default]}
gateway:
  replicas: 1
  service: {type: NodePort, nodePort: 30443, externalTrafficPolicy: Local}
