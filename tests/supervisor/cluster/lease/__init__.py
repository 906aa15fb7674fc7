"""Tests for the leases that give one host the time-limited right to lead a service group."""
