"""Decisions about isolated services. These modules perform no I/O."""
