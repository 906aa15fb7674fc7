"""Remove the installed packages that no service, rollback or restore needs."""
