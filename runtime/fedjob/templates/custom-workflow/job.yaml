apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  workflow:
    type: Custom
    file: workflow.py
    rounds: 10
    customOptions: {learning_rate: 0.1, momentum: 0.5} # see Options in workflow.py
    options: {evaluate: true} # the sites also score the final model
  trainer:
    command: [python, train.py]
  # For your own data, add `data: cohort` to a site and run with `--data cohort=FOLDER`: see data.py.
  sites:
    - name: site-1
    - name: site-2
    - name: site-3
