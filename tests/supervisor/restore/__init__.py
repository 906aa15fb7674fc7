"""Tests of supervisor/restore."""
