apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  workflow:
    type: FedAvg
    rounds: 10
    options: {evaluate: true} # the sites also score the final model
  trainer:
    command: [python, train.py]
  # For your own data, add `data: cohort` to a site and run with `--data cohort=FOLDER`: see data.py.
  sites:
    - name: site-1
    - name: site-2
    - name: site-3
