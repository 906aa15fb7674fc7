"""Layered configuration and the schemas that validate it."""

from steadlib.compat.former_paths import make_forwarding_getattr

__getattr__ = make_forwarding_getattr("hart.config.layers")
