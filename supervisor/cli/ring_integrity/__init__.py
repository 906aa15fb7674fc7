"""The `stead ring conflicts`, `resolve` and `expel` commands."""
