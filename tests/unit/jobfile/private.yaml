# The fields that full.yaml cannot have, as it has aggregators and reads single updates.
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: private}
spec:
  workflow: {rounds: 10}
  trainer: {command: [python, train.py]}
  model: {initial: {path: initial.safetensors, digest: abababababababababababababababababababababababababababababababab}}
  sites:
    - {name: a, examples: 2000}
    - {name: b, examples: 1500}
    - {name: c, examples: 900}
  privacy:
    secureAggregation: Masks
    colludingSites: 1
    differential:
      unit: Record
      epsilon: 3
      delta: 1.0e-5
      clip: 1.0
      batchSize: 64
      stepsPerRound: 30
      calibration: {epsilon: 2, rounds: 8}
