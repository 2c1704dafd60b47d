# A study of three steps: compare the sites' scans, pool their fingerprints, and train.
# For your own data, remove TEMPLATE_DATA and add `data: scans` to every site in all three steps,
# and run with `--data scans=DIRECTORY`. See data.py and scans.py.
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template-compare
spec:
  workflow:
    type: Statistics
    rounds: 1
    roundTimeoutSeconds: 21600 # the sites read all their scans
    options:
      features: # see compare.py. The study stops if the sites' means exceed a bound.
        - {name: modality, categories: [CT, MR, other]}
        - {name: orientation, categories: [RAS, LAS, LPS, other]}
        - {name: finest spacing (mm)}
        - {name: coarsest spacing (mm)}
        - {name: voxels (thousands)}
        - {name: "dark voxels, intensity", maxDifference: 500} # CT that is not in Hounsfield units
        - {name: "first class, intensity", maxDifference: 700}
        - {name: "first class, diameter (mm)", maxRatio: 8} # spacing in another unit
        - {name: "last class, diameter (mm)", maxRatio: 4} # an organ with a lesion's code
        - {name: "last class, share of foreground", maxDifference: 0.6}
        - {name: "last class, relative size", maxDifference: 0.5} # swapped classes
        - {name: "last class, offset right", maxDifference: 0.5}
        - {name: "last class, offset anterior", maxDifference: 0.5}
        - {name: "last class, offset superior", maxDifference: 0.5}
        - {name: "last class, contrast", maxDifference: 0.5}
        - {name: "last channel, contrast", maxDifference: 0.7} # swapped channels
  accept: # slices of 0.5 mm and of 5 mm are no mistake of units
    - {reason: SitesDiffer, column: finest spacing (mm)}
    - {reason: SitesDiffer, column: coarsest spacing (mm)}
    - {reason: SitesDiffer, column: voxels (thousands)}
  trainer:
    command: [python, compare.py]
    env: [{name: TEMPLATE_DATA, value: synthetic}] # all sites generate their data
  sites:
    - {name: site-1}
    - {name: site-2}
    - {name: site-3}
    - {name: site-4}
---
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template-plan
spec:
  workflow:
    type: Statistics
    rounds: 2
    roundTimeoutSeconds: 21600
    options:
      features: # see fingerprint.py
        - {name: cases}
        - {name: spacing_0}
        - {name: spacing_1}
        - {name: spacing_2}
        - {name: shape_0}
        - {name: shape_1}
        - {name: shape_2}
        - {name: extent_0}
        - {name: extent_1}
        - {name: extent_2}
        - {name: cropped}
        - {name: ct_0} # empty without CT; for several CT channels, add ct_1 and so on
      quantiles: [0.005, 0.1, 0.25, 0.49999, 0.5, 0.50001, 0.995]
      bins: 2
      thresholds: Pooled
  privacy: {secureAggregation: Masks}
  accept: [{reason: SitesDiffer}] # the first step has compared the sites
  trainer:
    command: [python, fingerprint.py]
    env: [{name: TEMPLATE_DATA, value: synthetic}]
  sites: # only those that train
    - {name: site-1}
    - {name: site-2}
    - {name: site-3}
---
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: template
spec:
  # A short trial. nnU-Net's own schedule has 1000 rounds of 250 ITERATIONS.
  workflow: {type: FedAvg, rounds: 8, roundTimeoutSeconds: 21600}
  trainer:
    command: [python, train.py]
    # resources: {limits: {nvidia.com/gpu: 1}} # requests a GPU on a cluster
    # sharedMemory: 8Gi # for the workers that augment its batches
    env:
      - {name: ITERATIONS, value: "10"} # in each round
      - {name: TEMPLATE_DATA, value: synthetic}
  inputs: [{name: fingerprint, fromJob: template-plan}]
  privacy: {secureAggregation: Masks}
  sites:
    - {name: site-1}
    - {name: site-2}
    - {name: site-3}
    - {name: site-4, evaluateOnly: true}
