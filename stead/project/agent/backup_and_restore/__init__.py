"""Back up a host's data with restic, and restore it beside the live data."""
