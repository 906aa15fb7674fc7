"""Tests that the depot's HTTP API is compatible with Chef Habitat's Builder."""
