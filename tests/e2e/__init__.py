"""End-to-end tests, which run real supervisors, depots and services."""
