"""Coordination between hosts: rollouts, leases and the census."""
