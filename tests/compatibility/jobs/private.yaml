apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: stored}
spec:
  workflow: {rounds: 4}
  trainer: {command: [python, train.py]}
  sites: [{name: a, required: true}, {name: b, required: true}]
  failurePolicy: {siteRestarts: 0}
  model: {initial: {path: initial.safetensors}, exchange: {include: [w]}}
  privacy: {differential: {unit: Site, epsilon: 3}}
