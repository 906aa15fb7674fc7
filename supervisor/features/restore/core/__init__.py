"""The decision logic for restores. This package performs no I/O."""
