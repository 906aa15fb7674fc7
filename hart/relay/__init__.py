"""The TCP relay between a service and its servers."""
