apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: split-u-shape}
spec:
  workflow:
    type: Split
    rounds: 8
    options: {top: top, topTensors: ["top.*"], bottoms: Parallel}
  trainer:
    command: [python, halves.py]
    env: [{name: U_SHAPE, value: "1"}]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: top}]
