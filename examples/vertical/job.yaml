apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: vertical}
spec:
  workflow:
    type: Split
    rounds: 8 # epochs
    options: {top: bank, topTensors: ["bank.*"]}
  trainer:
    command: [python, train.py]
  sites:
    - {name: bank, data: parties, required: true}
    - {name: bureau, data: parties, required: true}
