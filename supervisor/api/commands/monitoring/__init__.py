"""Handlers for events, incidents, metrics, logs and drift checks."""
