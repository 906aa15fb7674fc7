"""Identify an application's data, and reject host changes that would split or lose it.

Anything in the service's data directory counts as data. The application's plan (its build recipe)
can also declare data that does not exist yet, either by listing it in `data` or by passing the
program a path in that directory.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from typing import Final

from hart.runtime.local_files import SQLITE_FILE, describe_split, select_used_paths
from stead.files.project_file import Project
from stead.project import desired_state
from stead.project.agent_protocol.replies import Package
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names

DISPOSABLE_LINE: Final = "disposable-data = true"


def select_single_host_paths(
    project: Project, package: Package, files: Iterable[str] = ()
) -> list[str]:
    """Return the declared paths and existing `files` that must live on a single host."""
    if project.allows_separate_data:
        return []
    paths = [*package.data, *package.data_paths, *files]
    return select_used_paths(paths, desired_state.list_needed_services(project, package))


def reject_split_data(project: Project, package: Package, files: Iterable[str] = ()) -> None:
    """Raise ConflictError if each of the project's hosts would end up with separate data."""
    if len(project.hosts) > 1 and "memcached" in package.binds:
        raise ConflictError(
            project.service,
            "needs Memcached, which has no authentication and is therefore limited to one host",
            next="use a single host, or switch to Redis",
        )
    if len(project.hosts) < 2:
        return
    paths = select_single_host_paths(project, package, files)
    if not paths:
        return
    remedy = suggest_shared_store(project, paths)
    if not all(map(SQLITE_FILE.search, paths)):
        remedy += f"; or, if they are only a cache, set {DISPOSABLE_LINE} in {PROJECT_FILE}"
    cause = describe_split(paths, len(project.hosts))
    raise ConflictError(project.service, cause, next=f"use one host; or {remedy}")


def suggest_shared_store(project: Project, paths: Sequence[str]) -> str:
    if paths and all(map(SQLITE_FILE.search, paths)):
        return (
            "make the application read DATABASE_URL and add PostgreSQL on "
            f"{project.hosts[0].label}: {project.format_command('up')} --database postgresql"
        )
    return "store the files in an object store"


def reject_data_loss(project: Project, host: str, files: Sequence[str]) -> None:
    """Raise ConflictError if a host that is about to be removed holds application data."""
    if files:
        cause = (
            f"cannot be removed because it stores data for {project.service} "
            f"({summarize_names(files)})"
        )
        raise ConflictError(
            host,
            cause,
            next=(
                f"copy what you need from /hab/svc/{project.service}/data, then run the command "
                "again with --leave-data"
            ),
        )
