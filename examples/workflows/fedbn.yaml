apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fedbn}
spec:
  workflow:
    type: FedAvg
    rounds: 15
  model:
    exchange: {include: ["!norm.*"]}
  trainer:
    command: [python, private_layers.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
