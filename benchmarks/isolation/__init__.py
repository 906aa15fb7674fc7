"""The benchmark of service isolation and of the private network."""
