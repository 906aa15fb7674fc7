"""Visit a fleet from this machine, to complete the verdict that its hosts have reached."""
