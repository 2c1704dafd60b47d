apiVersion: v2
name: fedjob-site
description: "A site of fedjob, federated learning on Kubernetes: its policy and datasets"
type: application
version: 0.6.0
appVersion: 0.6.0
kubeVersion: ">=1.30.0-0"
keywords: [federated-learning, machine-learning]
