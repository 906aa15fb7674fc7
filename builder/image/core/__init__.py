"""Decisions about images. These modules perform no I/O."""
