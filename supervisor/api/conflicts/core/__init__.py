"""Decide whether concurrent changes can be combined. These modules perform no I/O."""
