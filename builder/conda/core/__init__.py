"""Decisions about conda-forge packages. These modules perform no I/O."""
