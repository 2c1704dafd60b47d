apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: r-and-python}
spec:
  workflow: {type: FedAvg, rounds: 3, quorum: 2}
  trainer:
    command: [env]  # runs each site's args as a command
  sites:
    - name: python-clinic
      args: [python, train.py]
    - name: r-clinic
      args: [fedjob, bridge, --init, --, Rscript, train.R]
