apiVersion: v2
name: fedjob
description: "The hub of fedjob, federated learning on Kubernetes: the operator and its CustomResourceDefinitions"
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"  # first release with CRD validation rules, podReplacementPolicy and unhealthyPodEvictionPolicy on by default
keywords: [federated-learning, machine-learning, operator]
