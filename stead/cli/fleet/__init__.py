"""The everyday commands of a fleet, and the routing of all other commands to its hosts."""
