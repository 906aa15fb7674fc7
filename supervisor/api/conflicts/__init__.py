"""Show, settle and resolve conflicts between concurrent changes."""
