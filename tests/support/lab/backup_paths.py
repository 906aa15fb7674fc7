"""Where the backups of the test projects are, which depends on the engine that deploys them."""

from __future__ import annotations


def name_key_file(project: str = "greeter") -> str:
    """Return the path of a project's backup key, below a laptop's home."""
    return f"data/stead/backup-keys/{project}"


def name_repository(server: str = "") -> str:
    """Return the repository with the application's or a server's backups, below a location."""
    return f"greeter.project/greeter-{server}" if server else "greeter.project/greeter"


def locate_private_dir(server: str = "") -> str:
    """Return a host's directory with the key and the state of those backups."""
    return f"/hab/service-data/greeter-{server}" if server else "/hab/service-data/greeter"
