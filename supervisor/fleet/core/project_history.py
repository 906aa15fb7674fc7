"""The history of a project, and the choice of the state for a rollback.

A *state* is the release and the variables with which a project's application has run. A revision of
the project adds an entry if it changes anything that the history shows. The entry of a revision
that has failed is no state, and the next state gets its number.

An entry refers to a version of the application's configuration, which in turn refers to the
versions of its secrets. project_reverts.py covers the versions that the ring no longer stores.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from steadlib.errors import ConflictError, NotFoundError
from supervisor.fleet.core.owners import format_command, name_application
from supervisor.fleet.core.project_reverts import FormerValues
from supervisor.fleet.core.status_types import Checkout
from supervisor.model.groups.config import NO_REVISION, ConfigId

STATES_KEPT: Final = 20  # The same number of failures is kept.
# These two limit the size of an entry, which is a part of the project's declaration.
NAMES_MAX: Final = 12
NAME_LENGTH_MAX: Final = 48


class Command(StrEnum):
    """What has made an entry."""

    FOUND = ""  # A change that was made directly on a host.
    UP = "up"
    HOST_ADD = "host add"
    HOST_REMOVE = "host remove"
    SET = "set"
    ROLLBACK = "rollback"
    RESTORE = "restore"

    @property
    def is_deployment(self) -> bool:
        return self in (Command.UP, Command.HOST_ADD, Command.HOST_REMOVE)

    @property
    def applies_file(self) -> bool:
        return self.is_deployment or self is Command.RESTORE


class Aspect(StrEnum):
    """What a change can affect."""

    DATA = "data"
    CODE = "code"
    HOSTS = "hosts"
    DOMAINS = "domains"
    SETTINGS = "settings"
    VARIABLES = "variables"


REVERTIBLE: Final = frozenset({Aspect.CODE, Aspect.VARIABLES})


class Entry(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """A state, or a failed attempt to reach one.

    Attributes:
        revision: The revision that has made it, or 0 if it was found on the hosts.
        checkout: The source of the release.
        is_built: Whether the release is a recorded build, without which no host can install it.
        digests: A hash of the hosts, the domains and the other settings.
        generation: The latest generation of the project's data, which a restore or a move raises.
        aspects: How it differs from the preceding state.
        variables: The names of the first changed variables, and then the number of the others.
        former_values: What undoes its change of the configuration, or None if that is not known.
    """

    number: int = 0
    revision: int = 0
    command: Command = Command.FOUND
    by: str = ""
    at: float = 0.0
    release: str
    checkout: Checkout | None = None
    is_built: bool = False
    config: ConfigId = ConfigId(NO_REVISION)
    binds: tuple[str, ...] = ()
    digests: dict[Aspect, str] = {}
    generation: int = 0
    aspects: tuple[Aspect, ...] = ()
    variables: tuple[str, ...] = ()
    former_values: FormerValues | None = None
    has_failed: bool = False

    @property
    def commit(self) -> str:
        """The short hash of the commit, with a plus sign for uncommitted changes."""
        if self.checkout is None:
            return ""
        return self.checkout.commit[:7] + ("+" if self.checkout.dirty else "")

    def describe_change(self) -> str:
        names = [aspect for aspect in self.aspects if aspect is not Aspect.VARIABLES]
        if Aspect.VARIABLES in self.aspects:
            return ", ".join([*names, *(self.variables or [Aspect.VARIABLES])])
        return ", ".join(names)


def list_states(history: Sequence[Entry]) -> list[Entry]:
    return [entry for entry in history if not entry.has_failed]


def has_same_settings(history: Sequence[Entry], target: Entry) -> bool:
    """Return whether only the code and the variables have changed since a state."""
    later = (entry for entry in list_states(history) if entry.number > target.number)
    return all(REVERTIBLE.issuperset(entry.aspects) for entry in later)


def append(
    history: Sequence[Entry], new: Entry, changed_keys: Sequence[str] | None
) -> tuple[Entry, ...]:
    """Return the history with a new entry, unless that equals the last state.

    `changed_keys` names the keys in which their configurations differ, and is None if unknown.
    """
    if not (states := list_states(history)):
        return _trim([*history, replace(new, number=1)])
    aspects = _compare(states[-1], new)
    names: tuple[str, ...] = ()
    if changed_keys is None or changed_keys:
        if not new.command.is_deployment:
            aspects.add(Aspect.VARIABLES)
            names = shorten_names(changed_keys or ())
        elif not aspects:  # A deployment changes only the keys that Stead derives.
            aspects.add(Aspect.SETTINGS)
    if not aspects:
        last = replace(states[-1], digests=new.digests)  # An imported state has none yet.
        return tuple(last if entry is states[-1] else entry for entry in history)
    ordered = tuple(aspect for aspect in Aspect if aspect in aspects)
    new = replace(new, number=states[-1].number + 1, aspects=ordered, variables=names)
    return _trim([*history, new])


def _compare(old: Entry, new: Entry) -> set[Aspect]:
    aspects = {aspect for aspect, text in old.digests.items() if new.digests.get(aspect) != text}
    if old.release != new.release:
        aspects.add(Aspect.CODE)
    if old.generation != new.generation:
        aspects.add(Aspect.DATA)
    return aspects


def shorten_names(names: Sequence[str]) -> tuple[str, ...]:
    shown = tuple(name[:NAME_LENGTH_MAX] for name in names[:NAMES_MAX])
    return (*shown, f"{len(names) - NAMES_MAX} more") if len(names) > NAMES_MAX else shown


def _trim(history: Sequence[Entry]) -> tuple[Entry, ...]:
    """Drop the oldest entries. The last one may still fail, so it displaces no state."""
    *earlier, last = history
    states = list_states(earlier)[-STATES_KEPT:]
    failures = [entry for entry in earlier if entry.has_failed][-STATES_KEPT:]
    kept = (
        replace(entry, former_values=None) if entry.has_failed else entry
        for entry in earlier
        if entry in states or entry in failures
    )
    return (*kept, last)


def select_shown(history: Sequence[Entry]) -> list[Entry]:
    """Return the last states and the last failures, newest first."""
    failures = [entry for entry in history if entry.has_failed][-STATES_KEPT:]
    shown = [*list_states(history)[-STATES_KEPT:], *failures]
    return [entry for entry in reversed(history) if entry in shown]


def is_simply_revertible(history: Sequence[Entry]) -> bool:
    """Return whether the last change has worked, and has affected only code or variables."""
    if not history or history[-1].has_failed:
        return False
    last = history[-1]
    is_deployment = last.command in (Command.UP, Command.SET)
    return is_deployment and bool(last.aspects) and REVERTIBLE.issuperset(last.aspects)


def choose_target(
    owner: str, history: Sequence[Entry], number: int | None, builds: Collection[str]
) -> Entry:
    """Return the state with a number, or else the one before the last change.

    Raise NotFoundError or ConflictError if the project cannot return to it. `builds` has the
    releases that the declaration still records.
    """
    states = list_states(history)
    if number is None:
        target = _find_state_before_last_change(owner, history)
    elif numbered := [state for state in states if state.number == number]:
        target = numbered[0]
    else:
        listing = format_command(owner, "releases")
        raise NotFoundError(f"release {number}", "is not in the history", next=listing)
    if target.generation != states[-1].generation:
        cause = (
            "is from before the data was last restored or moved, and may not fit the current data"
        )
        raise build_refusal(owner, target, cause)
    if target.binds != states[-1].binds:
        raise build_refusal(owner, target, "depends on different services")
    if target.is_built and target.release not in builds:
        raise build_refusal(owner, target, "is no longer stored")
    return target


def _find_state_before_last_change(owner: str, history: Sequence[Entry]) -> Entry:
    """Return the state before the newest one that has changed more than the hosts."""
    states, service = list_states(history), name_application(owner)
    listing = format_command(owner, "releases")
    advice = f"choose a number from {listing}"
    if states and history[-1].has_failed:
        cause = "its last change has failed, and has already been rolled back"
        raise ConflictError(service, cause, next=advice)
    changes = [index for index in range(1, len(states)) if states[index].aspects != (Aspect.HOSTS,)]
    if not changes:
        raise ConflictError(service, "has no earlier state to roll back to", next=listing)
    previous, last = states[changes[-1] - 1], states[changes[-1]]
    if last.command is Command.ROLLBACK:
        raise ConflictError(service, "has already been rolled back", next=advice)
    if Aspect.DATA not in last.aspects and REVERTIBLE.isdisjoint(last.aspects):
        raise ConflictError(
            service,
            "was last changed in stead.toml, which a rollback does not revert",
            next=f"revert the file and run {format_command(owner, 'up')}; or {advice}",
        )
    return previous


def build_refusal(owner: str, target: Entry, cause: str) -> ConflictError:
    source = f"commit {target.checkout.commit[:7]}" if target.checkout else "its source"
    advice = (
        f"to deploy it anyway, check out {source} and run {format_command(owner, 'up --force')}"
    )
    return ConflictError(f"release {target.number}", cause, next=advice)
