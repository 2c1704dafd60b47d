# Sets every field except spec.model.initial.path, fromJob and digest, which exclude object.
apiVersion: fedjob.dev/v1alpha1
kind: FederatedJob
metadata:
  name: digits
  namespace: team-a
  labels: {example.com/team: a}
  annotations: {note: "two\nlines"}
spec:
  study:
    title: Digits
    purpose: Read handwritten digits.
    ethicsReference: EC 17/26
    steps: [means, digits]
    scope:
      maxJobs: 6
      vary: [{field: workflow.seed, min: 0.0, max: 9.0}, {field: workflow.rounds, values: ["10", "20"]}]
      baseline: true
      validUntil: "2030-01-31T12:00:00Z"
      pinnedImage: registry.example/digits:1@sha256:0123456789abcdef0123456789abcdef0123456789abcdef0123456789abcdef
  workflow:
    type: FedAvg
    rounds: 10
    quorum: 1
    clientsPerRound: 2
    close: Quorum
    roundTimeoutSeconds: 60
    maxExamples: 1000
    seed: 7
    stopWhen: {metric: loss, goal: Minimize, value: 0.001, patienceRounds: 5}
    options: {evaluate: true, weighting: Uniform}
  trainer:
    image: ghcr.io/example/digits:1
    files:
      train.py: |
        import fedjob

        print('1e-3')
      lib/net.py: x = 1
    command: [python, train.py, "1e-3", "yes", "010"]
    env:
      - {name: LR, value: "1e-3"}
      - {name: TOKEN, valueFrom: {secretKeyRef: {name: tracking, key: token}}}
      - {name: TRACKER, valueFrom: {configMapKeyRef: {name: tracking, key: url}}}
    resources: {limits: {nvidia.com/gpu: "1", memory: 8Gi}, requests: {cpu: 500m}}
    gpuType: a100
    processesPerNode: 2
    nodes: 2
    sharedMemory: 8Gi
  sites:
    - name: hospital-a
      required: true
      evaluateOnly: false
      data: scans
      dataVersion: v3
      query: SELECT * FROM scan
      args: [--fold, "1"]
      env:
        - {name: A, value: ""}
        - {name: B, valueFrom: {secretKeyRef: {name: b, key: b}}}
        - {name: C, valueFrom: {configMapKeyRef: {name: c, key: c}}}
      resources: {limits: {memory: 16Gi}, requests: {cpu: "4"}}
      gpuType: h100
      token: e30.e30.e30
    - name: hospital-b
  model:
    base: {name: org/model, revision: main, path: base, digest: bbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbbb, size: 1024, format: 2}
    initial: {object: "train:Net.initial"}
    exchange: {params: Diff, include: ["*lora*", head.*], buffers: ["*.ema"], dtype: BF16, filters: [{clip: 10, bufferClip: 100}], losslessDeltas: Never, maxBytes: 4Gi}
    best: {metric: loss, goal: Minimize}
    operatingPoint: {sensitivity: 0.9}
    deliver: false
    masterWeights: true
    rounding: Nearest
  inputs: [{name: scale, fromJob: means}]
  server:
    aggregators: 0
    summation: InOrder
    resources: {limits: {memory: 1Gi}, requests: {cpu: "1"}}
    scheduling:
      nodeSelector: {example.com/pool: servers}
      tolerations: [{key: example.com/pool, operator: Equal, value: servers, effect: NoSchedule}]
      priorityClassName: high
    storage: {size: 1Ti, storageClassName: fast}
    exposure: {type: NodePort, annotations: {example.com/address: public}}
  failurePolicy:
    serverRestarts: 1
    siteRestarts: 0
    refillOnRounds: 2
    defaultQuorum: All
    onQuorumLost: Wait
    quorumTimeoutSeconds: 10
    siteLostSeconds: 20
    serverLostSeconds: 30
    rules:
      - {name: bad-data, onExitCodes: {operator: In, values: [42, 43]}, action: FailSite}
      - {name: memory, role: Server, onReasons: [OOMKilled], action: FailJob}
  startWhen: Quorum
  startDeadlineSeconds: 40
  activeDeadlineSeconds: 50
  suspend: true
  resumeAfterAttempt: 3
  ttlSecondsAfterFinished: 60
  cleanPodPolicy: All
  scheduling:
    queueName: gpus
    priorityClassName: low
    runtimeClassName: nvidia
    tolerations:
      - {key: example.com/spot, operator: Equal, value: "yes", effect: NoSchedule}
      - {operator: Exists}
  privacy: {peerEncryption: Preferred, metrics: Send}
  accept: [{reason: ModelNotLoaded}, {reason: SitesDiffer, site: hospital-a, column: age}, {reason: TensorsNotExchanged, tensor: head.*}]
  tracking: [{type: MLflow, project: Digits 2, destination: research}, {type: TensorBoard}, {type: Plugin, plugin: sqlite}]
  trackedParameters: [trainer.env.MODEL, --optimizer]
  submitter: author@uni.example
