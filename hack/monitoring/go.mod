// Pins the Prometheus operator, whose module contains the CustomResourceDefinitions of the charts' monitors and rules.
module fedjob.dev/hack/monitoring

go 1.27.0

require github.com/prometheus-operator/prometheus-operator v0.85.0
