"""Read a project's history from the ring, and add the entry of a new revision.

core/project_history.py has the rules. The document has the history as of its publication, so
reading adds what has happened since: a failure, a change on a host, or a restore of the data.

The entry of the latest revision is stored without its author, time and checkout, so that two
publications of the same edit have the same content.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Sequence
from typing import Any

from msgspec.structs import replace

from hart.runtime.database_url import URL_BIND
from steadlib.messages import to_plain
from supervisor.fleet.core import project_history
from supervisor.fleet.core.data_reports import FIRST_GENERATION, Generation
from supervisor.fleet.core.declaration import Declaration, DeclaredSite, parse_spec
from supervisor.fleet.core.document import Content
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.core.owners import name_application
from supervisor.fleet.core.project_history import Aspect, Command, Entry, list_states
from supervisor.fleet.core.project_reverts import FormerValues, record_former_values, undo
from supervisor.fleet.core.project_variables import list_changed_keys
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.group_states import NO_CONFIG
from supervisor.fleet.step_drafts import get_config_id
from supervisor.model.groups.config import NO_REVISION, ConfigDocument, ConfigId, hash_text
from supervisor.model.spec.spec import DesiredState, ServiceGroup, ServiceSpec


def is_changing(view: FleetView) -> bool:
    return any(
        progress.is_returning if progress.has_failed else not progress.is_complete
        for progress in view.changes
    )


def find_config(view: FleetView, group: ServiceGroup, version: ConfigId) -> ConfigDocument | None:
    """Return a version of a group's configuration, or None if it is no longer stored."""
    if version.version == NO_REVISION:
        return NO_CONFIG
    document = view.host.group_configs.find(group, version)
    return None if document is None or document.read_error else document


def read_variables(
    view: FleetView, group: ServiceGroup, history: Sequence[Entry], target: Entry
) -> dict[str, Any] | None:
    """Return the configuration of a state, or None if it is neither stored nor can be rebuilt."""
    later = [state for state in list_states(history) if state.number >= target.number]
    changes: list[FormerValues] = []
    for number, state in enumerate(later, target.number):
        if state is not later[0]:
            # A missing number belongs to a change that has failed only after the next had begun.
            if state.former_values is None or state.number != number:
                return None
            changes.append(state.former_values)
        if (config := find_config(view, group, state.config)) is not None:
            return undo(read_table(config.text), changes)
    return None


def read_history(view: FleetView) -> tuple[Entry, ...]:
    """Return the entries, oldest first."""
    history = _read_published(view)
    service = view.declaration.services.get(name_application(view.owner))
    if service is None or not list_states(history) or is_changing(view):
        return history
    last, group = list_states(history)[-1], service.parse().service_group
    record, generation = view.read_record(str(group)), _read_generation(view)
    found = replace(
        last, revision=0, command=Command.FOUND, by="", generation=generation.number, at=0.0
    )
    if (config := record.current_config).id != last.config and not config.read_error:
        found = replace(found, config=get_config_id(config), by=config.author, at=config.applied_at)
    if generation.number != last.generation and generation.is_replacement:
        found = replace(found, command=Command.RESTORE)
    # Only an administrator's spec may enter the history, from which a rollback declares it again.
    if record.current_spec and view.content.approves_spec(str(group), record.current_spec):
        found = _with_spec(found, parse_spec(record.current_spec), view.declaration, history)
    return _append(view, group, history, found)


def _read_published(view: FleetView) -> tuple[Entry, ...]:
    failed = {progress.change.revision for progress in view.changes if progress.has_failed}
    history = []
    for stored in view.content.entries:
        entry = replace(stored, has_failed=True) if stored.revision in failed else stored
        if entry.revision == view.document.revision:
            latest = view.document.history[-1]
            entry = replace(entry, by=latest.by, at=latest.at)
            if entry.command.applies_file and latest.checkout is not None:
                entry = replace(entry, by=latest.checkout.by, checkout=latest.checkout)
        history.append(entry)
    if history:
        history[-1] = _add_restored_data(view, history[-1])
    return tuple(history)


def _add_restored_data(view: FleetView, entry: Entry) -> Entry:
    """Complete the entry of a restore whose data was replaced only after its publication."""
    if entry.command is not Command.RESTORE or entry.has_failed or Aspect.DATA in entry.aspects:
        return entry
    if (generation := _read_generation(view).number) == entry.generation:
        return entry
    return replace(entry, generation=generation, aspects=(Aspect.DATA, *entry.aspects))


def record_revision(view: FleetView, content: Content, revision: int, command: Command) -> Content:
    """Return the content of a project's next revision with its history."""
    # The data of a restore belongs to the restore's own entry.
    history = _read_published(view) if command is Command.RESTORE else read_history(view)
    history = _mark_abandoned_starts(view, content, history)
    declaration = content.declaration
    service = declaration.services.get(name_application(view.owner))
    if service is None or _is_held(view, content, service.parse().service_group):
        return replace(content, entries=history)
    spec, states = service.parse(), list_states(history)
    group = str(spec.service_group)
    config = ConfigId(
        declaration.config_versions.get(group, NO_REVISION),
        declaration.config_hashes.get(group, ""),
    )
    keeps_settings = states and not command.applies_file
    entry = Entry(
        revision=revision,
        command=command,
        release="",
        config=config,
        digests=states[-1].digests if keeps_settings else _hash_settings(declaration, spec),
        generation=_read_generation(view).number,
    )
    entry = _with_spec(entry, spec, declaration, history)
    return replace(content, entries=_append(view, spec.service_group, history, entry))


def _mark_abandoned_starts(
    view: FleetView, content: Content, history: Sequence[Entry]
) -> tuple[Entry, ...]:
    """Count a change as failed if it is replaced before the application has started with it."""
    service, continuing = name_application(view.owner), {item.id for item in content.changes}
    abandoned = {
        progress.change.revision
        for progress in view.changes
        if progress.change.id not in continuing and not progress.is_complete
        if service in progress.change.list_additions()
    }
    return tuple(
        replace(entry, has_failed=True) if entry.revision in abandoned else entry
        for entry in history
    )


def _is_held(view: FleetView, content: Content, group: ServiceGroup) -> bool:
    """Return whether a failed change still keeps a group from the state that is declared."""
    change, _ = view.find_step(str(group)) or (None, None)
    continuing = {item.id for item in content.changes}
    return change is not None and change.has_failed and change.change.id in continuing


def _with_spec(
    entry: Entry, spec: ServiceSpec, declaration: Declaration, history: Sequence[Entry]
) -> Entry:
    release = str(spec.ident)
    sources = (item.checkout for item in reversed(history) if item.release == release)
    return replace(
        entry,
        release=release,
        checkout=next(sources, None),
        is_built=any(build.release == release for build in declaration.builds),
        binds=tuple(sorted(bind.name for bind in spec.binds if bind.name != URL_BIND)),
    )


def _append(
    view: FleetView, group: ServiceGroup, history: Sequence[Entry], entry: Entry
) -> tuple[Entry, ...]:
    states = list_states(history)
    if not states or states[-1].config == entry.config:
        return project_history.append(history, replace(entry, former_values=FormerValues()), [])
    old, new = (find_config(view, group, item.config) for item in (states[-1], entry))
    if old is None or new is None:
        return project_history.append(history, replace(entry, former_values=None), None)
    before, after = read_table(old.text), read_table(new.text)
    entry = replace(entry, former_values=record_former_values(before, after))
    return project_history.append(history, entry, list_changed_keys(before, after))


def _read_generation(view: FleetView) -> Generation:
    keeper = view.host.parts[DataKeeper]
    generations = (keeper.read_view(name).known for name in view.declaration.services)
    return max(filter(None, generations), default=FIRST_GENERATION)


def _hash_settings(declaration: Declaration, spec: ServiceSpec) -> dict[Aspect, str]:
    """Hash what the file says, apart from the release and from whether it runs."""
    site = declaration.sites.get(spec.name, DeclaredSite())
    neutral = dataclasses.replace(spec, ident=spec.ident.family, desired=DesiredState.UP)
    values = {
        Aspect.HOSTS: sorted(declaration.hosts),
        Aspect.DOMAINS: site.domains,
        Aspect.SETTINGS: (
            neutral.render(),
            replace(site, domains=()),
            sorted(declaration.services),
            declaration.backups.place,
            declaration.backups.schedule,
            declaration.protection,
            declaration.certificates,
            declaration.operators_hash,
        ),
    }
    return {aspect: hash_text(repr(to_plain(value)))[:8] for aspect, value in values.items()}
