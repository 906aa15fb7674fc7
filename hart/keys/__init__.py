"""Signing key files and the cache of trusted keys."""

from steadlib.compat.former_paths import make_forwarding_getattr

__getattr__ = make_forwarding_getattr("hart.keys.cache")
