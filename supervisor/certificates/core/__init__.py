"""The decision logic for certificates. This package performs no I/O."""
