apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fedavgm}
spec:
  workflow:
    type: FedAvgM
    rounds: 15
    options: {momentum: 0.6}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
