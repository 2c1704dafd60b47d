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
      # Table 1 compares the hospitals. To compare patients with and without the disease, replace the last feature with:
      # groupBy: {name: disease, categories: ["0", "1"]}
  trainer:
    command: [python, describe.py]
  sites: # required: the job fails rather than go on without a site whose file is unusable
    - {name: cleveland, data: hospitals, required: true}
    - {name: hungary, data: hospitals, required: true}
    - {name: switzerland, data: hospitals, required: true}
    - {name: long-beach, data: hospitals, required: true}
