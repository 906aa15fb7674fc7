"""Lock a host out of the ring, and replace the secrets that it knows (`stead ring expel`)."""
