apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: tumours}
spec:
  workflow: {type: FedAvg, rounds: 12}
  privacy: {secureAggregation: Masks}
  trainer:
    command: [python, train.py]
  sites:
    - name: cancer-centre
    - name: general-hospital
    - name: screening-clinic
