"""Handlers for a ring's members, keys, tokens and leases."""
