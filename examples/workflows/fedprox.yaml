apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fedprox}
spec:
  workflow:
    type: FedProx
    rounds: 15
    options: {mu: 0.1, drift: true}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
