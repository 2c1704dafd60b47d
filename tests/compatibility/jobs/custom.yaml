apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: stored}
spec:
  workflow: {type: Custom, file: lagging.py, rounds: 4}
  trainer: {command: [python, train.py]}
  sites: [{name: a, required: true}, {name: b, required: true}]
  failurePolicy: {siteRestarts: 0}
