apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: first-study}
spec:
  workflow: {type: FedAvg, rounds: 5}
  trainer:
    command: [python, train.py]
    env: [{name: LR, value: "0.1"}]
  sites:
    - {name: hospital-a, data: cohort}
