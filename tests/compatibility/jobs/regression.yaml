apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: stored}
spec:
  workflow:
    type: Regression
    rounds: 1
    options:
      family: Logistic
      outcome: died
      predictors: [{name: age}, {name: smoking, categories: [never, current]}]
  trainer: {command: [python, regress.py]}
  sites: [{name: a, required: true}, {name: b, required: true}, {name: c, required: true}]
  failurePolicy: {siteRestarts: 0}
  privacy: {secureAggregation: Masks}
