"""Watches the load balancer targets of other hosts, and removes stale ones."""
