apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: masks}
spec:
  workflow: {type: FedAvg, rounds: 10}
  model:
    initial: {object: "net:Net"}
  privacy:
    secureAggregation: Masks
  trainer:
    command: [python, train.py, --plain]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
  sites:
    - {name: hospital-a}
    - {name: hospital-b}
    - {name: hospital-c}
