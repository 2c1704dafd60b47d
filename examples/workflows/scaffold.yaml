apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: scaffold}
spec:
  workflow:
    type: SCAFFOLD
    rounds: 15
    options: {drift: true}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
