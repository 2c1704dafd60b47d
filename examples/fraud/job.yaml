apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: fraud}
spec:
  workflow:
    type: BoostedTrees
    rounds: 60 # trees
    options:
      objective: Binary
      maxDepth: 4
      learningRate: 0.2
      bins: 256 # bins are quantiles, and fraud lies in the tails
      regLambda: 10 # rare events have tiny Hessians, with which the first leaves overshoot
  privacy:
    secureAggregation: Masks
  trainer:
    command: [python, train.py]
  sites: # required: the job fails rather than go on without a site whose file is unusable
    - {name: bank-a, data: banks, required: true}
    - {name: bank-b, data: banks, required: true}
    - {name: bank-c, data: banks, required: true}
    - {name: bank-d, data: banks, required: true}
