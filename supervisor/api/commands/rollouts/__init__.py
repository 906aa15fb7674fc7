"""Handlers for the `stead rollout` and `stead pipeline` commands."""
