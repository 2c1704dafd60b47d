apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: nemo-automodel}
spec:
  model:
    base: {name: HuggingFaceTB/SmolLM2-135M-Instruct}
  workflow: {type: FedAvg, rounds: 2}
  trainer:
    command: [python, train.py, recipe.yaml]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
    env: [{name: TUNING, value: lora}] # or full
  sites:
    - {name: north, data: north}
    - {name: south, data: south}
