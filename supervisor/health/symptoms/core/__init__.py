"""The rules that open and resolve incidents. This package performs no I/O."""
