"""Monitor this host and the ring for symptoms of incidents."""
