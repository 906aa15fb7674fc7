"""Let the reverse proxy read the static directories of images and packages."""
