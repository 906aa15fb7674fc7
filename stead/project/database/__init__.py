"""Upgrades of a project's PostgreSQL."""
