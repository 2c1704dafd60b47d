apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: flower}
spec:
  workflow: {type: FedAvg, rounds: 4}
  trainer:
    command: [python, flower_adapter.py, pyproject.toml, --initial, "linear.task:create_model", --train-config, lr=0.05]
  sites:
    - name: hospital-a
    - name: hospital-b
    - name: hospital-c
