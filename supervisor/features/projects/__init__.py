"""The state that a host stores for projects deployed with `stead up`."""
