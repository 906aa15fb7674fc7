"""The `stead config` and `stead file` commands, which configure a service group."""
