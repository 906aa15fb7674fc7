"""Detect the failures of hosts and services, which become incidents and notifications."""
