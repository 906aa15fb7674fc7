"""The recorded state of a service's backups and of its log archive."""
