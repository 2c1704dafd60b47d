apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  workflow:
    type: Statistics
    rounds: 2 # means and variances, then histograms and quantiles
    options:
      features:
        - {name: age, low: 0, high: 100}
        - {name: systolic}
        - {name: bmi}
      bins: 10
      minCount: 10 # no site reveals a smaller count
  trainer:
    command: [python, describe.py]
  # For your own data, add `data: cohort` to a site and run with `--data cohort=FOLDER`: see describe.py.
  sites:
    - name: site-1
    - name: site-2
    - name: site-3
