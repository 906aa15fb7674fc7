"""Record CPU, memory, restart and request metrics for a host and its services.

The metrics are kept for the last hour, day and week.
"""
