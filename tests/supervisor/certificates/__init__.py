"""Tests for TLS certificate management."""
