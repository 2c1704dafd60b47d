apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fedper}
spec:
  workflow:
    type: FedAvg
    rounds: 15
  model:
    exchange: {include: ["!head.*"]}
  trainer:
    command: [python, private_layers.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
