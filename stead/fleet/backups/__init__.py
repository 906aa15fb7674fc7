"""The part of `stead apply` that concerns backups and the services' data."""
