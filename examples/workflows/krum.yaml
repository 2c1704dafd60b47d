apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: krum}
spec:
  workflow:
    type: Krum
    rounds: 15
    quorum: 5
    options: {attackers: 1, select: 4}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}, {name: hospital-d}, {name: hospital-e}]
