"""Clustered programs on real supervisors, each host in its own network namespace."""
