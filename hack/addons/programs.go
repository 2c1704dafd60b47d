//go:build tools

// Package programs imports the programs that hack/control-plane builds, so that go.mod and go.sum list their modules.
// In one module, they share the build of Kubernetes' client, which takes most of the time.
package programs

import (
	_ "github.com/cloudnativelabs/kube-router/v2/cmd/kube-router"
	_ "github.com/rancher/local-path-provisioner"
)
