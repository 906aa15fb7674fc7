"""Run a fleet file on AWS: `stead apply`, `stead down`, and the logins of all other commands."""
