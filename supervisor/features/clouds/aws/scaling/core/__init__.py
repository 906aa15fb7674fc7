"""The decision logic of the Auto Scaling integration. This package performs no I/O."""
