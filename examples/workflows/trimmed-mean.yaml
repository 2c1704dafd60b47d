apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: trimmed-mean}
spec:
  workflow:
    type: TrimmedMean
    rounds: 15
    quorum: 4
    options: {attackers: 1}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}, {name: hospital-d}]
