"""Rollout restore of service groups, including their history and the preview."""
