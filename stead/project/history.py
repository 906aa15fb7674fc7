"""Maintain the ordered list of a project's states, and choose the state for a rollback.

Every change appends one state to the project record while the hosts are locked. A state contains
the hash of its parent, so two hosts that were changed separately can be told apart from one that is
merely behind. This module performs no I/O.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from hart.runtime.backing_services import BACKING_SERVICES
from stead.project.configuration import variables
from stead.project.configuration.project_file import PROJECT_FILE, Project
from steadlib.errors import ConflictError, NotFoundError
from supervisor.model.projects.record import Deployment, Relation, State, replaces_newer_commit

STATES_KEPT: Final = 20
# The keys that describe where the application and its databases run. A rollback keeps them.
HOST_KEYS: Final = ("host", *BACKING_SERVICES)
DATABASE_VARIABLES: Final = ("DATABASE_URL", "PGSSLMODE")


def hash_state(state: State) -> str:
    """Hash the fields that identify a state, which every version of Stead reads alike."""
    identity = (state.parent, state.number, state.at, state.by, state.deployment.release)
    return hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:16]


def has_same_application(first: State, second: State) -> bool:
    same_release = first.deployment.release == second.deployment.release
    return same_release and first.variables == second.variables


def append_state(states: Sequence[State], new: State) -> tuple[State, ...]:
    """Return the history with `new` as its latest state, unless that would change nothing."""
    if not states:
        return (replace(new, number=1),)
    head = states[-1]
    if has_same_application(head, new) and all(
        getattr(head, name) == getattr(new, name) for name in ("settings", "hosts", "generation")
    ):
        return tuple(states)
    source = head.settings_source if head.settings == new.settings else new.settings_source
    new = replace(new, number=head.number + 1, parent=hash_state(head), settings_source=source)
    return (*states[1 - STATES_KEPT :], new)


def is_fork(states: Sequence[State], other: Sequence[State]) -> bool:
    """Return whether `other` contains a change that `states` has replaced with a different one."""
    hashes = {state.number: hash_state(state) for state in states}
    return any(hashes.get(state.number) not in (None, hash_state(state)) for state in other)


def extract_variables(project: Project, config: Mapping[str, Any]) -> dict[str, Any]:
    """Return a configuration without the values that depend on the hosts."""
    table = {key: value for key, value in config.items() if key not in HOST_KEYS}
    env = {
        name: value
        for name, value in table.pop("env", {}).items()
        if not (project.database and name in DATABASE_VARIABLES)
    }
    return {**table, "env": env} if env else table


def replace_variables(
    project: Project, config: Mapping[str, Any], new_variables: Mapping[str, Any]
) -> dict[str, Any]:
    """Return a configuration with other variables, keeping the values that depend on the hosts."""
    table = {**new_variables, **{key: config[key] for key in HOST_KEYS if key in config}}
    database = {
        name: value
        for name, value in config.get("env", {}).items()
        if project.database and name in DATABASE_VARIABLES
    }
    return {**table, "env": {**table.get("env", {}), **database}} if database else table


def choose_rollback_target(project: Project, states: Sequence[State], number: int | None) -> State:
    """Return the state with the given number, or else the one before the last change.

    Raise NotFoundError or ConflictError if the project cannot return to it.
    """
    head = states[-1] if states else State(deployment=Deployment(release=""))
    listing = project.format_command("releases")
    if number is None:
        # Adding or removing a host is not a change that a rollback undoes.
        candidates = [
            state
            for state in states
            if not has_same_application(state, head)
            or (state.settings and state.settings != head.settings)
            or state.generation != head.generation
        ]
    else:
        candidates = [state for state in states if state.number == number]
    if not candidates and number is not None:
        raise NotFoundError(f"release {number}", "is not in the project's history", next=listing)
    if not candidates:
        raise ConflictError(project.service, "has no earlier state to roll back to", next=listing)
    target = candidates[-1]
    if target.generation != head.generation:
        raise ConflictError(
            f"release {target.number}",
            "is from before the data was last restored or moved, and may not fit the current data",
            next=suggest_redeployment(project, target),
        )
    if has_same_application(target, head) and number is None:
        raise ConflictError(
            project.service,
            f"was last changed in {PROJECT_FILE}, which a rollback does not revert",
            next=f"revert the file and run {project.format_command('up')}; or choose a release "
            f"from {listing}",
        )
    return target


def suggest_redeployment(project: Project, state: State) -> str:
    commit = f"commit {state.deployment.commit[:7]}" if state.deployment.commit else "its source"
    return f"to deploy it anyway, check out {commit} and run {project.format_command('up')} --force"


def list_changed_settings(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """Return the settings that differ, or none if the earlier ones are unknown."""
    return [key for key, value in after.items() if before.get(key, value) != value]


def is_outdated_clone(checkout: Deployment, source: Deployment, relation: Relation) -> bool:
    """Return whether a checkout predates the source of the settings that are in effect."""
    lacks_uncommitted_edit = (
        source.dirty
        and not checkout.dirty
        and source.commit == checkout.commit
        and source.by != checkout.by
    )
    return lacks_uncommitted_edit or replaces_newer_commit(checkout, source, relation)


def describe_change(state: State, previous: State | None) -> str:
    """Summarize how a state differs from the previous one, without showing any value."""
    if previous is None:
        return ""
    changes = []
    if state.generation != previous.generation:
        changes.append("data")
    if state.deployment.release != previous.deployment.release:
        changes.append("code")
    if state.hosts != previous.hosts:
        changes.append("hosts")
    changes += list_changed_settings(previous.settings, state.settings)
    changed_variables = variables.list_changed_keys(previous.variables, state.variables)
    changes += [name for name in changed_variables if name != "web.domains"]
    return ", ".join(changes)
