apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: mnist}
spec:
  workflow: {type: FedAvg, rounds: 10}
  trainer:
    command: [python, train.py]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
  sites:
    - name: hospital-a
    - name: hospital-b
    - name: hospital-c
