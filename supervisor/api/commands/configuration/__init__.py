"""Handlers for a service group's configuration, secrets and files."""
