"""The service that copies a project's backups to a second host and archives PostgreSQL's log."""
