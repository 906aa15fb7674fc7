"""The host's side of the `stead database` commands."""
