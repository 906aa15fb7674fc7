"""The supervisor's side of the WireGuard tunnel that the package `private-network` runs."""
