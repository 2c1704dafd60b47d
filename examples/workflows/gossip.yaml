apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: gossip}
spec:
  workflow:
    type: Gossip
    rounds: 15
    options: {neighbors: 1}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
