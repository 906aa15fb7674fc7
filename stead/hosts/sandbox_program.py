"""Send bubblewrap to a remote builder that has no route to Debian."""

from __future__ import annotations

from pathlib import Path
from tempfile import TemporaryDirectory

from builder.source.pinned_deb import fetch_deb
from builder.steps.pinned_bubblewrap import PACKAGES
from hart.target import Target
from stead.hosts.connection import Agent
from stead.hosts.operations import ListMissingSources, WriteFile
from stead.hosts.transfer import upload
from steadlib.cli.console import say
from steadlib.errors import UnavailableError


def send_bubblewrap(agent: Agent, build_dir: str, target: str) -> bool:
    """Put the package into the builder's source cache, and return whether that was possible."""
    deb = PACKAGES.get(Target(target))
    if deb is None:
        return False
    with TemporaryDirectory(prefix="stead-bubblewrap-") as directory:
        try:
            package = fetch_deb(deb, Path(directory))
        except UnavailableError:
            return False
        say(f"sending bubblewrap to {agent.label}")
        for path in agent.call(ListMissingSources(build_dir, [deb.sha256])).values():
            upload(agent, WriteFile(path, mode=0o444), package)
    return True
