apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: custom-aggregator}
spec:
  workflow:
    type: CustomAggregator
    file: sign_vote.py
    customOptions: {agreement: 0.3}
    rounds: 15
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
