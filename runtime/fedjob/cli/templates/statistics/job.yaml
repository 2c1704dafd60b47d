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
      minCount: 10 # smaller counts are suppressed
  trainer:
    command: [python, describe.py]
    env: [{name: TEMPLATE_DATA, value: synthetic}] # all sites generate their data
  # For your own data, remove TEMPLATE_DATA, add `data: cohort` to every site, and run with
  # `--data cohort=TABLE.csv`. Simulated sites divide data that they share. See describe.py.
  sites:
    - name: site-1
    - name: site-2
    - name: site-3
