apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: heart-statistics}
spec:
  workflow:
    type: Statistics
    rounds: 2
    options:
      features: # the fields of schema.json; the model needs all that have the type number
        - {name: age}
        - {name: trestbps}
        - {name: chol}
        - {name: thalach}
        - {name: oldpeak}
        - {name: sex, categories: ["0", "1"]}
        - {name: cp, categories: ["1", "2", "3", "4"]}
        - {name: fbs, categories: ["0", "1"]}
        - {name: restecg, categories: ["0", "1", "2"]}
        - {name: exang, categories: ["0", "1"]}
        - {name: disease, categories: ["0", "1"]}
      # For a Table 1 of the patients with and without the disease, replace the last feature with:
      # groupBy: {name: disease, categories: ["0", "1"]}
      thresholds: Pooled
  privacy: {secureAggregation: Masks}
  trainer:
    command: [python, describe.py]
  sites:
    - {name: cleveland, data: hospitals}
    - {name: hungary, data: hospitals}
    - {name: switzerland, data: hospitals}
    - {name: long-beach, data: hospitals}
---
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: heart}
spec:
  workflow: {type: FedAvg, rounds: 30}
  inputs: [{name: pooled, fromJob: heart-statistics}] # model.py reads $FEDJOB_INPUTS/pooled
  privacy: {secureAggregation: Masks}
  trainer:
    command: [python, train.py]
  sites:
    - {name: cleveland, data: hospitals}
    - {name: hungary, data: hospitals}
    - {name: switzerland, data: hospitals}
    - {name: long-beach, data: hospitals}
