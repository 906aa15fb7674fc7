"""The rules for when and how to notify operators. This package performs no I/O."""
