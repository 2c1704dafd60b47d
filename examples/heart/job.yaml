apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: heart}
spec:
  workflow: {type: FedAvg, rounds: 30}
  trainer:
    command: [python, train.py]
  sites: # required: the job fails rather than go on without a site whose file is unusable
    - {name: cleveland, data: hospitals, required: true}
    - {name: hungary, data: hospitals, required: true}
    - {name: switzerland, data: hospitals, required: true}
    - {name: long-beach, data: hospitals, required: true}
