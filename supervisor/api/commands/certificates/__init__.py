"""Handlers for the `stead certificate` commands."""
