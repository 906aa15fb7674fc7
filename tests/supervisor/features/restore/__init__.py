"""Tests of supervisor/features/restore."""
