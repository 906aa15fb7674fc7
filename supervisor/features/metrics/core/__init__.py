"""The calculations and data formats for metrics. This package performs no I/O."""
