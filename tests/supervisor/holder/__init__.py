"""Tests for the holder, the parent process of the supervisor and all services."""
