"""The `stead aws` commands, with one module per command."""
