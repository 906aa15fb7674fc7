"""The depot client, which queries, downloads, installs and publishes packages."""

from steadlib.compat.former_paths import make_forwarding_getattr

__getattr__ = make_forwarding_getattr("depot.client.api")
