"""The feature's decision logic."""
