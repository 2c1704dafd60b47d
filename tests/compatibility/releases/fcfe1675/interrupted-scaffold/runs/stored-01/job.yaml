apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: stored
  namespace: default
  labels: {}
  annotations: {}
spec:
  workflow:
    type: SCAFFOLD
    rounds: 4
    clientsPerRound: 0
    close: Deadline
    roundTimeoutSeconds: 3600
    seed: 0
    options:
      evaluate: false
      buffers:
      - '*running_mean'
      - '*running_var'
      drift: false
      serverLearningRate: 1.0
  trainer:
    files: {}
    command:
    - python
    - train.py
    env: []
    resources:
      limits: {}
      requests: {}
    processesPerNode: 1
    nodes: 1
  sites:
  - name: a
    required: true
    args: []
    env: []
  - name: b
    required: true
    args: []
    env: []
  model:
    exchange:
      params: Full
      include: []
      dtype: Keep
      filters: []
      maxBytes: 256Gi
  server:
    resources:
      limits: {}
      requests: {}
    scheduling:
      nodeSelector: {}
      tolerations: []
    storage:
      size: 20Gi
    exposure:
      type: ClusterIP
      annotations: {}
    aggregators: 0
    summation: Parallel
  failurePolicy:
    serverRestarts: 5
    siteRestarts: 0
    refillOnRounds: 1
    onQuorumLost: Fail
    quorumTimeoutSeconds: 1800
    siteLostSeconds: 300
    serverLostSeconds: 7200
    rules: []
  startDeadlineSeconds: 1800
  activeDeadlineSeconds: 86400
  suspend: false
  cleanPodPolicy: Running
  scheduling:
    tolerations: []
  privacy:
    peerEncryption: Preferred
    secureAggregation: None
