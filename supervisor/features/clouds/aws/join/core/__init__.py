"""The decision logic of EC2 discovery. This package performs no I/O."""
