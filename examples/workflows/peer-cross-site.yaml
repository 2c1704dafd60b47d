apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata: {name: peer-cross-site}
spec:
  workflow:
    type: PeerCrossSiteEvaluation
    rounds: 10
  privacy: {peerEncryption: Required}
  trainer:
    command: [python, cross_site.py]
  sites: [{name: hospital-a}, {name: hospital-b}, {name: hospital-c}]
