"""The supervisor, which runs one host's services and coordinates changes with other hosts."""
