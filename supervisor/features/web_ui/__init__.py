"""The ring's web interface, which any member can serve."""
