"""Tests for the event timeline that `stead events` displays."""
