"""The commands that show events, incidents and metrics, and that diagnose problems."""
