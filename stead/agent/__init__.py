"""The agent, which runs on a host and performs the operations that a command sends over SSH."""
