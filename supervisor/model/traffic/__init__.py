"""Count the responses of a service, and compare those of its old and new instances."""
