"""Identify an application's data, and reject host changes that would split or lose it.

Anything in the service's data directory counts as data. The application's plan (its build recipe)
can also declare data that does not exist yet, either by listing it in `data` or by passing the
program a path in that directory.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from stead.project import desired_state
from stead.project.agent_protocol.replies import Package
from stead.project.configuration.project_file import Project
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names

# For example, `app.db` or `db.sqlite3-wal`.
SQLITE_FILE: Final = re.compile(r"\.(?:db|sqlite3?)(?:-wal|-shm|-journal)?$")
# Captures `uploads` in `{{pkg.svc_data_path}}/uploads`.
DATA_PATH: Final = re.compile(r"pkg\.svc_data_path\s*\}\}[\"']?/([\w.@+-][\w./@+-]*)")
# Matches `.first/`, where Stead records the directory's initial contents, an image's list of
# volumes, and the caches and histories that programs leave in any home directory.
NOT_DATA: Final = re.compile(r"\.(?:first|cache|npm)/|\.\w+_history$|\.volumes$")


def find_data_paths(templates: Iterable[str]) -> list[str]:
    """Return the data directory paths that hook or configuration templates refer to."""
    lines = (
        line
        for template in templates
        for line in template.splitlines()
        if not line.lstrip().startswith("#")
    )
    return sorted(
        {path for line in lines for path in DATA_PATH.findall(line) if not NOT_DATA.match(path)}
    )


def select_single_host_paths(
    project: Project, package: Package, files: Iterable[str] = ()
) -> list[str]:
    """Return the declared paths and existing `files` that must live on a single host.

    An application with a database server may have more hosts despite its SQLite files, which it
    has probably stopped using. The files still keep their host from being removed.
    """
    has_server = bool(
        {"postgresql", "mariadb"} & set(desired_state.list_needed_services(project, package))
    )
    paths = [*(path.removeprefix("app/") for path in package.data), *package.data_paths, *files]
    if project.allows_separate_data:
        return []
    return [path for path in dict.fromkeys(paths) if not (has_server and SQLITE_FILE.search(path))]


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
    if all(map(SQLITE_FILE.search, paths)):
        remedy = (
            "make the application read DATABASE_URL and add PostgreSQL on "
            f"{project.hosts[0].label}: {project.format_command('up')} --database postgresql"
        )
    else:
        remedy = (
            "store the files in an object store; or, if they are only a cache, set separate-data = "
            f"true in {PROJECT_FILE}"
        )
    cause = (
        f"stores data in {summarize_names(paths)}, so each of the {len(project.hosts)} hosts would "
        "have different data"
    )
    raise ConflictError(project.service, cause, next=f"use one host; or {remedy}")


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
