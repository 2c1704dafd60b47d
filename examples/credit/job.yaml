apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: credit}
spec:
  workflow:
    type: BoostedTrees
    rounds: 100 # trees
    options: {objective: Binary, maxDepth: 4, bins: 64, learningRate: 0.1}
  trainer:
    command: [python, train.py]
  sites: # required: the job fails rather than go on without a site whose file is unusable
    - {name: bank-a, data: banks, required: true}
    - {name: bank-b, data: banks, required: true}
    - {name: bank-c, data: banks, required: true}
    - {name: bank-d, data: banks, required: true}
