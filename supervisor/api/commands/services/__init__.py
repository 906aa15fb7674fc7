"""Handlers that load, control and inspect the services of this host."""
