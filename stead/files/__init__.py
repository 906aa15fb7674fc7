"""Read a fleet file, and the environment that a command selects, into one description."""
