"""Programs and clients for interruptions.py."""
