"""Tests for the depot (Stead's package registry): its server, client and commands."""
