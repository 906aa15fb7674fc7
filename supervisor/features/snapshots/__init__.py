"""Snapshots that let a ring's state survive the loss of all its hosts."""
