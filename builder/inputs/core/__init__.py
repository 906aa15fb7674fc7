"""Decisions about the inputs of a build. These modules perform no I/O."""
