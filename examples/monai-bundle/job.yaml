apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: monai-bundle}
spec:
  workflow:
    type: FedAvg
    rounds: 10 # of 2 epochs each: the bundle's schedule has 20
  privacy:
    secureAggregation: Masks
  trainer:
    command: [python, train.py]
  sites:
    - {name: north, data: north}
    - {name: south, data: south}
    - {name: west, data: west}
