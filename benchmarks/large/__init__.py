"""Benchmarks of large groups and fleets."""
