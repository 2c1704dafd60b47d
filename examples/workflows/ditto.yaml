apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: ditto}
spec:
  workflow:
    type: Ditto
    rounds: 15
    options: {mu: 0.1}
  trainer:
    command: [python, ditto.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
