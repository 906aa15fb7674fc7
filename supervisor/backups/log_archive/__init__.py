"""Archive PostgreSQL's write-ahead log, and replay it (docs/reference/log-archive.md)."""
