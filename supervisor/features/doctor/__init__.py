"""On-demand checks of a host and its services."""
