apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: diabetes-table-one}
spec:
  study: {title: HbA1c and mortality in type 2 diabetes}
  workflow:
    type: Statistics
    rounds: 2
    options:
      features:
        - {name: age}
        - {name: hba1c}
        - {name: clinic, categories: [Diabetologie Süd, Médecine générale, Poradnia Łąkowa]}
        - {name: died, categories: [0, 1]}
      groupBy: {name: sex, categories: [male, female]}
  trainer: {command: [python, describe.py]}
  sites:
    - {name: north, data: omop-north, query: cohort.sql}
    - {name: south, data: omop-south, query: cohort.sql}
---
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: diabetes-mortality}
spec:
  workflow:
    type: Regression
    options:
      family: Logistic
      outcome: died
      predictors:
        - {name: age}
        - {name: sex, categories: [male, female]}
        - {name: hba1c}
  trainer: {command: [python, regress.py]}
  sites:
    - {name: north, data: omop-north, query: cohort.sql}
    - {name: south, data: omop-south, query: cohort.sql}
