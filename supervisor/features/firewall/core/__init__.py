"""The decisions of the firewall. This package performs no I/O."""
