"""The depot: an HTTP server for packages, and its client."""

from steadlib.compat import former_paths

former_paths.install()
