"""Query git for a project's working tree and its files."""

from __future__ import annotations

from pathlib import Path

from stead.clones import get_deployer_name, read_head, run_git
from supervisor.fleet.core.project_record import Deployment


def describe_working_tree(directory: Path) -> Deployment:
    """Return a Deployment for the working tree, with the release and time left unset."""
    commit, committed_at = read_head(directory)
    is_dirty = bool(commit and run_git(directory, "status", "--porcelain", "--", ".").output)
    return Deployment(
        release="",
        by=get_deployer_name(directory),
        commit=commit,
        committed_at=committed_at,
        dirty=is_dirty,
    )
