"""Turn the history in a project's record, which Stead 0.5.0 has kept, into that of a declaration.

A recorded state has the application's configuration itself, whereas an entry refers to a stored
version. A state whose version is gone stays in the history, but no rollback can return to it.
"""

from __future__ import annotations

import re
from collections.abc import Iterable, Sequence
from typing import Final

from msgspec.structs import replace

from steadlib.limits import FACT_NAME_MAX
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.core.project_history import Aspect, Command, Entry, shorten_names
from supervisor.fleet.core.project_record import Deployment, FailedDeployment, Record, State
from supervisor.fleet.core.project_variables import list_changed_keys
from supervisor.fleet.core.status_types import Checkout
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, ConfigId
from supervisor.model.groups.config_diff import values_equal

LOST_CONFIG: Final = ConfigId(1, "lost")  # No version has this hash.
UNKNOWN_FILE_HASH: Final = "0" * 64
COMMIT: Final = re.compile(r"[0-9a-f]{40,64}")


def build_checkout(deployment: Deployment) -> Checkout | None:
    if not COMMIT.fullmatch(deployment.commit):
        return None
    return Checkout(
        by=deployment.by[:FACT_NAME_MAX],
        commit=deployment.commit,
        committed_at=deployment.committed_at,
        dirty=deployment.dirty,
        file_hash=UNKNOWN_FILE_HASH,
    )


def find_newest_checkout(record: Record) -> Checkout | None:
    """Return the commit that a clone must include: that of the code, or that of the settings."""
    sources = record.deployments[-1:]
    if record.states:
        sources = (record.states[-1].deployment, record.states[-1].settings_source)
    checkouts = filter(None, map(build_checkout, sources))
    return max(checkouts, key=lambda checkout: checkout.committed_at, default=None)


def import_history(
    record: Record, configs: Sequence[ConfigDocument], binds: dict[str, tuple[str, ...]]
) -> tuple[Entry, ...]:
    """Return the entries, oldest first. `binds` has the names of each installed release's binds."""
    entries: list[Entry] = []
    previous: State | None = None
    for item in reversed(record.list_history()):
        release = item.deployment.release
        entry = Entry(
            command=Command(item.command) if item.command in Command else Command.UP,
            by=item.by[:FACT_NAME_MAX],
            at=_find_start(item, previous),
            release=release,
            checkout=build_checkout(item.deployment),
            is_built=True,
            binds=binds.get(release, ()),
        )
        if isinstance(item, FailedDeployment):
            entry = replace(entry, number=item.after + 1, aspects=(Aspect.CODE,), has_failed=True)
        else:
            entry = replace(
                _add_changes(entry, item, previous),
                number=item.number,
                config=_find_config(item, configs),
                # The declaration's first generation is 0, and continues the record's last one.
                generation=item.generation - record.generation,
            )
            previous = item
        entries.append(entry)
    return tuple(entries)


def _find_start(item: State | FailedDeployment, previous: State | None) -> float:
    """Return the time before which a new release has not touched the data."""
    is_new = previous is None or previous.deployment.release != item.deployment.release
    is_deployed = is_new and item.command == Command.UP
    return (item.deployment.started_at if is_deployed else 0.0) or item.at


def _find_config(state: State, configs: Iterable[ConfigDocument]) -> ConfigId:
    for document in configs:
        if not document.read_error and values_equal(read_table(document.text), state.config):
            return document.id
    return LOST_CONFIG if state.config else ConfigId(NO_REVISION)


def _add_changes(entry: Entry, state: State, previous: State | None) -> Entry:
    if previous is None:
        return entry
    settings = {
        key for key, text in state.settings.items() if previous.settings.get(key, text) != text
    }
    names = list_changed_keys(previous.config, state.config)
    if entry.command.is_deployment:  # A deployment changes only the keys that Stead derives.
        names = []
    is_changed = {
        Aspect.DATA: state.generation != previous.generation,
        Aspect.CODE: state.deployment.release != previous.deployment.release,
        Aspect.HOSTS: state.hosts != previous.hosts,
        Aspect.DOMAINS: "domains" in settings,
        Aspect.SETTINGS: bool(settings - {"domains"}),
        Aspect.VARIABLES: bool(names),
    }
    aspects = tuple(aspect for aspect in Aspect if is_changed[aspect])
    return replace(entry, aspects=aspects, variables=shorten_names(names))
