apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fedopt}
spec:
  workflow:
    type: FedOpt
    rounds: 15
    options: {optimizer: Yogi}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
