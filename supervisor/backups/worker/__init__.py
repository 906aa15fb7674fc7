"""The worker process that backs up, restores and moves the data of a fleet's service."""
