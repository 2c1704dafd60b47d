apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: median}
spec:
  workflow:
    type: Median
    rounds: 15
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
