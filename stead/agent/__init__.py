"""Everything that runs on a host besides its supervisor: the agent's operations, and backups."""
