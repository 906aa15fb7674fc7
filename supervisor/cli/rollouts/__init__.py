"""The `stead rollout` and `stead pipeline` commands."""
