"""Let a host, or one of its services, leave its groups without harm to them."""
