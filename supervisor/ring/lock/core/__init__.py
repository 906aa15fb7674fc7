"""The decisions of the ring lock. These modules perform no I/O."""
