"""The checks that the commands make of a project."""
