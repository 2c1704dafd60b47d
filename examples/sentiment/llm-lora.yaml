apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: llm-lora}
spec:
  workflow: {type: FedAvg, rounds: 4}
  model:
    base: {name: HuggingFaceTB/SmolLM2-135M-Instruct}
  trainer:
    command: [python, llm.py, lora]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
  sites:
    - name: company-a
    - name: company-b
    - name: company-c
