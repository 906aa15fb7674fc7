"""Handlers for the commands that a running supervisor accepts.

The handlers are grouped by feature, like the commands in `cli/`.
"""
