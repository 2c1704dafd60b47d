apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: alone}
spec:
  workflow:
    type: Alone
    rounds: 15
    options: {crossSite: true}
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
