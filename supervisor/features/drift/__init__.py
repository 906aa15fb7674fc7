"""Detect and repair changes to installed and rendered files."""
