"""Signing key files and the cache of trusted keys."""
