"""The supervisor's CLI commands, grouped by feature, and the modules that they share."""
