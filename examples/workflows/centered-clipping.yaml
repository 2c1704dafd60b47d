apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: centered-clipping}
spec:
  workflow:
    type: CenteredClipping
    rounds: 15
    options: {radius: 1.0}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
