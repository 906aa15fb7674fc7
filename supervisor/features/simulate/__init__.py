"""Simulate a rollout without changing anything (`stead simulate`)."""
