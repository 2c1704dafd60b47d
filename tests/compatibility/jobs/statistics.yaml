apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: stored}
spec:
  workflow: {type: Statistics, rounds: 2, options: {features: [{name: age}]}}
  trainer: {command: [python, describe.py]}
  sites: [{name: a, required: true}, {name: b, required: true}, {name: s, required: true}]
  failurePolicy: {siteRestarts: 0}
