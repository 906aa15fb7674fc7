"""Obtain an image's container runtime on the user's machine, and send it to a remote builder.

The builder finds the versions in conda.lock and the files in its source cache. It thus needs
neither a route to conda-forge and Debian, nor certificate authorities.
"""

from __future__ import annotations

from collections.abc import Callable
from functools import partial
from pathlib import Path

from builder.conda.core.environment import Environment, list_requests
from builder.conda.download import download_package
from builder.conda.inspection import refuse_new_overlaps
from builder.conda.lock import read_lock
from builder.conda.update import add_to_lock, choose_environments
from builder.plan.image_table import needs_debian_pasta, select_conda_deps
from builder.plan.model import Plan
from builder.source.pinned_deb import fetch_deb
from builder.source.scheme import FetchContext
from builder.steps import pasta
from stead.hosts.connection import Agent
from stead.hosts.operations import ListMissingSources, WriteFile
from stead.hosts.transfer import upload


def lock_runtime(plan: Plan, lock_path: Path, context: FetchContext) -> list[Environment]:
    """Return the plan's environments for the builder, and add the new ones to the lock file."""
    target = context.target
    requests = list_requests(
        select_conda_deps(plan, target), plan.conda_build_deps, target=target, build_target=target
    )
    locked = read_lock(lock_path)
    environments = choose_environments(requests, locked, context)
    if added := [entry for entry in environments if entry not in locked]:
        refuse_new_overlaps(environments, locked, context)
        add_to_lock(lock_path, added, context.report)
    return environments


def send_runtime(
    plan: Plan, lock_path: Path, context: FetchContext, agent: Agent, build_dir: str
) -> None:
    """Download and send the files of the runtime that the builder does not have yet."""
    downloads: dict[str, Callable[[], Path]] = {
        package.sha256: partial(
            download_package, package.file, package.sha256, context.cache, context.environ
        )
        for environment in lock_runtime(plan, lock_path, context)
        for package in environment.packages
    }
    if needs_debian_pasta(plan, context.target):
        downloads[pasta.PACKAGE.sha256] = partial(fetch_deb, pasta.PACKAGE, context.cache)
    missing = agent.call(ListMissingSources(build_dir, list(downloads)))
    if missing:
        context.report(f"sending the container runtime to {agent.label}")
    for checksum, download in downloads.items():
        if checksum in missing:
            upload(agent, WriteFile(missing[checksum], mode=0o444), download())
