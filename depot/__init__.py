"""The depot: an HTTP server for packages, and its client."""
