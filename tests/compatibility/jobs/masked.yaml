apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: stored}
spec:
  workflow: {rounds: 4}
  trainer: {command: [python, train.py]}
  sites: [{name: a, required: true}, {name: b, required: true}, {name: c, required: true}]
  failurePolicy: {siteRestarts: 0}
  privacy: {secureAggregation: Masks}
