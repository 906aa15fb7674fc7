"""The commands and the background work of the ring lock (see supervisor/ring/lock/)."""
