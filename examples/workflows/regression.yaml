apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: regression}
spec:
  workflow:
    type: Regression
    options:
      family: Logistic
      outcome: malignant
      predictors: [{name: mean radius}, {name: mean texture}]
      siteEffects: true
  trainer:
    command: [python, regress.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
