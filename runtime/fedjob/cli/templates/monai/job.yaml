apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  workflow:
    type: FedAvg
    rounds: 5
  trainer:
    command: [python, train.py]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
    env: [{name: TEMPLATE_DATA, value: synthetic}] # all sites generate their data
  # For your own data, remove TEMPLATE_DATA, add `data: scans` to every site, and run with
  # `--data scans=FOLDER`. Simulated sites divide data that they share. See data.py.
  # study.yaml first compares the sites' scans, and trains with secure aggregation.
  sites:
    - name: site-1
    - name: site-2
    - name: site-3
