"""Track releases from the depot to the hosts that run them (`stead pipeline show`)."""
