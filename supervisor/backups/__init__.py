"""The backups, restore tests and log archives of both projects and fleets."""
