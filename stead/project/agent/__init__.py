"""The agent, which runs on each host and build machine for the duration of a project command."""
