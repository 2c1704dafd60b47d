apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: survival}
spec:
  workflow:
    type: Custom
    file: workflow.py
    rounds: 1 # it holds all Newton steps
    customOptions: # see Options in workflow.py
      time: time
      event: status
      event_value: 1 # in a table coded as for R: 2, and censored_value: 1
      censored_value: 0
      covariates: [age, sex, ph.ecog]
      group: sex # a curve for each of its levels
      levels: [1, 2]
      schema_file: schema.json # the ranges and codes that each site's own table must have
      interval: 30 # times leave a site rounded up to a multiple of this, in the unit of the column
  trainer:
    command: [python, analyze.py]
  # The study's institutions with at least ten patients. For your own: {name: hospital-a, data: cohort-a}
  sites:
    - name: inst-1
    - name: inst-3
    - name: inst-6
    - name: inst-11
    - name: inst-12
    - name: inst-13
    - name: inst-16
    - name: inst-21
    - name: inst-22
