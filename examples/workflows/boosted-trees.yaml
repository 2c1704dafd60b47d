apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: boosted-trees}
spec:
  workflow:
    type: BoostedTrees
    rounds: 10
    options: {objective: MultiClass, classes: 10, maxDepth: 4, bins: 16, learningRate: 0.5}
  trainer:
    command: [python, trees.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
