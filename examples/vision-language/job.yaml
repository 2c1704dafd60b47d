apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: vision-language}
spec:
  workflow: {type: FedAvg, rounds: 12}
  trainer:
    command: [python, train.py]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
  sites:
    - {name: site-a, data: images}
    - {name: site-b, data: images}
    - {name: site-c, data: images}
