"""Serve Habitat's HTTP API, and import the state that its supervisor left on a host."""
