"""The handlers of the `stead certificate` commands."""
