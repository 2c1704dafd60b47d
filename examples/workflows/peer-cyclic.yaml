apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: peer-cyclic}
spec:
  workflow:
    type: PeerCyclic
    rounds: 15
    options: {order: Random}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
