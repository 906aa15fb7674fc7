"""`stead svc exec`: a command in place of the program of a service."""
