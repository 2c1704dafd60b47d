"""The former path of `fedjob.results.sidecar`."""
