apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fedbuff}
spec:
  workflow:
    type: FedBuff
    rounds: 25
    quorum: 2  # updates in each buffer
  trainer:
    command: [python, train.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
