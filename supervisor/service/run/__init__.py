"""A single run of a service, including its process, start inputs and hooks."""
