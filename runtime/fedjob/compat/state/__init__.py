"""The former path of `fedjob.server.state`."""
