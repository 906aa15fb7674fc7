"""Refuse a deployment from a directory that may not know what the hosts run.

stead/apply/outdated_checkout.py compares the commits. These checks cover what has no commit: a
directory outside Git, one without `stead.toml`, and a removal of hosts.
"""

from __future__ import annotations

from collections.abc import Collection

from stead import clones
from stead.apply.outdated_checkout import Clone, find_deployed_revision
from stead.files.project_directory import ProjectDirectory, read_hosts
from stead.hosts.confirmation import confirm_plan
from stead.hosts.login import Login
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.messages import FleetState


def confirm_takeover(checkout: ProjectDirectory, state: FleetState, *, yes: bool) -> None:
    """Ask before a directory without `stead.toml` replaces the project that has its name."""
    if state.history and not checkout.previous_text:
        step = (
            f"take over the existing project {checkout.project.service} on these hosts, including "
            f"its data (last deployed by {state.history[-1].author})"
        )
        confirm_plan([step], yes=yes)


def refuse_unversioned_sources(clone: Clone | None, state: FleetState) -> None:
    """Refuse to replace a commit with a directory outside Git, which could be of any age."""
    deployed = find_deployed_revision(state.history, skips_failures=True)
    if clone is not None or deployed is None or deployed.checkout is None:
        return
    newest = next(item for item in reversed(state.history) if not item.has_failed)
    if newest.releases == deployed.releases:  # Otherwise, such a directory has replaced it before.
        raise ConflictError(
            "the project",
            f"is running commit {deployed.checkout}, deployed by {deployed.checkout.by}, but this "
            "directory has no commit",
            next="deploy from a clone; or pass --force to deploy this directory as it is",
        )


def refuse_removed_hosts(
    checkout: ProjectDirectory, declaration: Declaration, named: Collection[Login]
) -> None:
    """Refuse a host that the file still lists, although it was removed and is not `named`."""
    project = checkout.project
    listed = {login.label for login in checkout.previous_hosts}
    listed &= {login.label for login in project.hosts}
    listed -= {login.label for login in named}
    for entry, removed_at in declaration.removed_hosts.items():
        login = Login.parse(entry)
        if login.label not in listed:
            continue
        versions = clones.read_versions(checkout.path, PROJECT_FILE, removed_at)
        host_lists = (read_hosts(text, project.environment) for text in versions)
        if all(login.label in {host.label for host in hosts} for hosts in host_lists):
            raise ConflictError(
                PROJECT_FILE,
                f"may be outdated: it would add {login.label} again, which has been removed",
                next=f"git pull; or, if you intend that: {project.format_command('host add')} "
                f"{login}",
            )
