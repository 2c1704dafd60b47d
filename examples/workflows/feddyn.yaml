apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: feddyn}
spec:
  workflow:
    type: FedDyn
    rounds: 15
    options: {alpha: 0.1}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
