"""The `stead certificate` commands, which manage the TLS certificates of a service group."""
