apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: from-notebook}
spec:
  workflow: {type: FedAvg, rounds: 5}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
