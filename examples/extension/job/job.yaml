apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: extension}
spec:
  workflow: {type: CustomAggregator, file: rule.py, rounds: 5}
  tracking: [{type: Plugin, plugin: sqlite}]
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
