apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  workflow:
    type: FedAvg
    rounds: 10
  trainer:
    command: [python, train.py]
    env: [{name: TEMPLATE_DATA, value: synthetic}] # all sites generate their data
  # For your own data, remove TEMPLATE_DATA, add `data: cohort` to every site, and run with
  # `--data cohort=TABLE.csv`. Simulated sites divide data that they share. See data.py.
  sites:
    - name: site-1
    - name: site-2
    - name: site-3
