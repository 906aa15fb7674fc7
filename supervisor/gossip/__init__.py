"""The gossip protocol, which tracks the members of a ring and replicates records between them.

Sockets and timers are handled by engine/driver.py.
"""
