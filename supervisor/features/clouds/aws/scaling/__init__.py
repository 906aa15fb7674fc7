"""Handling of the launch and termination of Auto Scaling and Spot instances."""
