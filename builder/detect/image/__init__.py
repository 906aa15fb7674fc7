"""Generate a plan from a Dockerfile or an image, and from what Compose declares about it."""
