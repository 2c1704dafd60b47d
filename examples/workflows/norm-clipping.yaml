apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: norm-clipping}
spec:
  workflow:
    type: NormClipping
    rounds: 15
    options: {radius: 1.0}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
