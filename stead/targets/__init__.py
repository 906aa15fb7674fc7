"""The places where a fleet can run: SSH hosts, AWS, and this machine."""
