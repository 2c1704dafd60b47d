# For pods: see docs/guides/data-scientist/custom-image.md.
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: llm-cluster}
spec:
  workflow: {type: FedAvg, rounds: 4}
  model:
    base: {name: HuggingFaceTB/SmolLM2-135M-Instruct}
  trainer:
    command: [python, llm.py, lora]
    resources: {requests: {memory: 2Gi}, limits: {memory: 4Gi}} # for a GPU, add nvidia.com/gpu: 1 to the limits
  sites:
    - name: hospital-a
    - name: hospital-b
    - name: hospital-c
