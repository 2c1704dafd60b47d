apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  model:
    base: {name: HuggingFaceTB/SmolLM2-135M-Instruct} # or a folder: {path: ../checkpoint}
  workflow:
    type: FedAvg
    rounds: 3
  trainer:
    command: [python, train.py]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
    env:
      - {name: METHOD, value: sft} # or dpo
      - {name: TEMPLATE_DATA, value: synthetic} # all sites generate their data
  # For your own data, remove TEMPLATE_DATA, add `data: chats` to every site, and run with
  # `--data chats=FILE`. Simulated sites divide data that they share. See data.py.
  sites:
    - name: site-1
    - name: site-2
