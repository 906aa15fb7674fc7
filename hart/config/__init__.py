"""Layered configuration and the schemas that validate it."""
