"""Give each service with a `plan` its release, and keep the fleet's releases in its depot."""
