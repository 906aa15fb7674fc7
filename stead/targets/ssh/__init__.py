"""Set up and reach the hosts that a fleet file lists as USER@HOST."""
