"""The operations of a host's agent that both projects and fleets use."""
