"""Maintain the ordered list of a project's states, and choose the state for a rollback.

Every change appends one state to the project record while the hosts are locked. A state contains
the hash of its parent, so two hosts that were changed separately can be told apart from one that is
merely behind.
"""

from __future__ import annotations

import hashlib
from collections.abc import Mapping, Sequence
from itertools import pairwise
from typing import Any, Final

import msgspec
from msgspec.structs import replace

from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES
from hart.runtime.backing_services import BACKING_SERVICES
from stead.files import variables
from stead.files.project_file import Project
from stead.hosts.login import Login
from stead.project_location import PROJECT_FILE
from steadlib.errors import ConflictError, NotFoundError
from supervisor.fleet.core.project_record import State

STATES_KEPT: Final = 20
# The configuration keys that Stead derives from the hosts and the project file, as (table, key).
MANAGED_KEYS: Final = (
    ("", "host"),
    ("", "port"),
    ("web", "domains"),
    *(("env", name) for name in ("DATABASE_URL", "PGSSLMODE", *ALLOWED_HOSTS_VARIABLES)),
    *((kind, "password") for kind in BACKING_SERVICES),
)
USER_COMMANDS: Final = ("set", "rollback")  # These change a managed key only at a user's request.


def hash_state(state: State) -> str:
    """Hash the fields that identify a state, which every version of Stead reads alike."""
    identity = (state.parent, state.number, state.at, state.by, state.deployment.release)
    return hashlib.sha256(msgspec.json.encode(identity)).hexdigest()[:16]


def has_same_application(first: State, second: State) -> bool:
    same_release = first.deployment.release == second.deployment.release
    return same_release and first.config == second.config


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


def _get_value(config: Mapping[str, Any], table: str, key: str) -> object:
    values = config.get(table, {}) if table else config
    return values.get(key) if isinstance(values, Mapping) else None


def _with_value(config: Mapping[str, Any], table: str, key: str, value: object) -> dict[str, Any]:
    """Return a configuration in which a key has a new value, or is removed if that is None."""
    if table:
        return _with_value(
            config, "", table, _with_value(config.get(table, {}), "", key, value) or None
        )
    return {name: item for name, item in {**config, key: value}.items() if item is not None}


def build_rollback_config(states: Sequence[State], target: State) -> dict[str, Any]:
    """Return the target's configuration, with the managed keys that Stead has changed since.

    A rollback therefore keeps the current domains, addresses and database connections.
    """
    config = dict(target.config)
    for previous, state in pairwise(states[states.index(target) :]):
        for table, key in MANAGED_KEYS:
            value = _get_value(state.config, table, key)
            is_changed = value != _get_value(previous.config, table, key)
            if is_changed and state.command not in USER_COMMANDS:
                config = _with_value(config, table, key, value)
    return config


def _has_effect(states: Sequence[State], target: State) -> bool:
    """Return whether a rollback to the target would change the application."""
    same_release = target.deployment.release == states[-1].deployment.release
    return not same_release or build_rollback_config(states, target) != states[-1].config


def _is_rollback(states: Sequence[State]) -> bool:
    """Return whether the last state is the result of a rollback.

    A rollback that was interrupted, or started on a host, is recorded without a command.
    """
    if command := states[-1].command:
        return command == "rollback"
    return any(not _has_effect(states, earlier) for earlier in states[:-2])


def find_last_change(states: Sequence[State]) -> int | None:
    """Return the index of the newest state that has changed more than the hosts, if any."""
    for index in range(len(states) - 1, 0, -1):
        previous, state = states[index - 1], states[index]
        if (
            _has_effect([previous, state], previous)
            or list_changed_settings(previous.settings, state.settings)
            or previous.generation != state.generation
        ):
            return index
    return None


def choose_rollback_target(project: Project, states: Sequence[State], number: int | None) -> State:
    """Return the state with the given number, or else the one before the last change.

    Raise NotFoundError or ConflictError if the project cannot return to it.
    """
    listing = project.format_command("releases")
    choose_number = f"choose a number from {listing}"
    if number is not None:
        target = next((state for state in states if state.number == number), None)
        if target is None:
            raise NotFoundError(f"release {number}", "is not in the history", next=listing)
    elif (index := find_last_change(states)) is None:
        raise ConflictError(project.service, "has no earlier state to roll back to", next=listing)
    elif _is_rollback(states[: index + 1]):
        raise ConflictError(project.service, "has already been rolled back", next=choose_number)
    else:
        target = states[index - 1]
    if target.generation != states[-1].generation:
        raise ConflictError(
            f"release {target.number}",
            "is from before the data was last restored or moved, and may not fit the current data",
            next=suggest_redeployment(project, target),
        )
    if number is None and not _has_effect(states, target):
        raise ConflictError(
            project.service,
            f"was last changed in {PROJECT_FILE}, which a rollback does not revert",
            next=f"revert the file and run {project.format_command('up')}; or {choose_number}",
        )
    return target


def suggest_redeployment(project: Project, state: State) -> str:
    commit = f"commit {state.deployment.commit[:7]}" if state.deployment.commit else "its source"
    return f"to deploy it anyway, check out {commit} and run {project.format_command('up')} --force"


def list_changed_settings(before: Mapping[str, str], after: Mapping[str, str]) -> list[str]:
    """Return the settings that differ, or none if the earlier ones are unknown."""
    return [key for key, value in after.items() if before.get(key, value) != value]


def find_removals(states: Sequence[State]) -> dict[str, State]:
    """Return the state that last removed each host since the data was restored, by label."""
    return {
        Login.parse(login).label: state
        for previous, state in pairwise(states)
        if previous.generation == states[-1].generation
        for login in set(previous.hosts) - set(state.hosts)
    }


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
    changed_variables = variables.list_changed_keys(previous.config, state.config)
    changes += [name for name in changed_variables if name != "web.domains"]
    return ", ".join(changes)
