apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: split-fed}
spec:
  workflow:
    type: Split
    rounds: 8
    options: {top: top, topTensors: ["top.*"], bottoms: Parallel}
  trainer:
    command: [python, halves.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: top}]
