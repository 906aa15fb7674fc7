"""Build ring-wide views from what one host knows about the others.

This package performs no I/O.
"""
