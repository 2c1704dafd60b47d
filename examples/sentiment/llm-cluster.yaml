# For pods: see docs/guides/data-scientist/custom-image.md.
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: llm-cluster}
spec:
  workflow: {type: FedAvg, rounds: 4}
  trainer:
    command: [python, llm.py, lora]
    env:
      - {name: HF_HUB_OFFLINE, value: "1"}
    resources: {requests: {memory: 2Gi}, limits: {memory: 4Gi}} # for a GPU, add nvidia.com/gpu: 1 to the limits
  sites:
    - {name: hospital-a, data: smollm2}
    - {name: hospital-b, data: smollm2}
    - {name: hospital-c, data: smollm2}
