apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: heart-statistics}
spec:
  workflow:
    type: Statistics
    rounds: 2
    options: # the fields of schema.json that have the type number
      features: [{name: age}, {name: trestbps}, {name: chol}, {name: thalach}, {name: oldpeak}]
  trainer:
    command: [python, describe.py]
  sites: # required: the job fails rather than go on without a site whose file is unusable
    - {name: cleveland, data: hospitals, required: true}
    - {name: hungary, data: hospitals, required: true}
    - {name: switzerland, data: hospitals, required: true}
    - {name: long-beach, data: hospitals, required: true}
