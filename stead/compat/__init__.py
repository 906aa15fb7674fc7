"""Support for earlier releases of Stead.

This package builds on stead/project, whose agent loads the handlers for old clients by name. The
client's support for old agents is part of its transport: stead/hosts/old_agent.py.
"""
