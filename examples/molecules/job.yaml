apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: molecules}
spec:
  workflow:
    type: FedAvg
    rounds: 60
    options: {evaluate: true} # also if metrics are withheld, because the companies save their models in that task
  model:
    exchange: {include: ["trunk.*"]} # the heads stay at the companies
  privacy:
    secureAggregation: Masks
  trainer:
    command: [python, train.py]
  sites:
    - {name: company-a, data: assays}
    - {name: company-b, data: assays}
    - {name: company-c, data: assays}
