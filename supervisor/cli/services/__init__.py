"""The `stead svc` commands, which load, control and inspect services."""
