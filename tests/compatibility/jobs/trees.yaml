apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: stored}
spec:
  workflow:
    type: BoostedTrees
    rounds: 4
    # A regression needs no exponential function, whose last bit depends on the processor.
    options: {objective: Regression, maxDepth: 2, bins: 8}
  trainer: {command: [python, trees.py, rare]}
  sites: [{name: a, required: true}, {name: b, required: true}, {name: c, required: true}]
  failurePolicy: {siteRestarts: 0}
