"""Observe one service's data on this host, for the rules in core/data_start_rules.py.

The result says what the ring knows and what the data directory has. Each restore or move begins a
new *generation* of the data: `known` is the latest one, and `held` is that of this directory. A
*holder* is a host with the latest one. A directory's *mark* is an extended attribute that names its
generation. The *founder* is a leader all of whose fellow members are empty.
"""

from __future__ import annotations

import os
import re
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from hart.runtime.database_data import get_major_version, read_postgresql_version
from hart.runtime.local_files import NON_DATA_ENTRIES, NOT_DATA, is_data_dir_empty
from supervisor.fleet.core.data_start_rules import (
    DATA_SERVERS,
    HOST_BOUND_PACKAGES,
    Leader,
    Situation,
)
from supervisor.fleet.data import checkpoints
from supervisor.fleet.data.directory_mark import read_mark
from supervisor.fleet.data.ring_view import RingView
from supervisor.model.backups.backup_state import HOST_PLACE
from supervisor.model.lifecycle.events import UP_STATES, ServiceState
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.service.instance import Service

WAL_SEGMENT: Final = re.compile("[0-9A-F]{24}")
# PostgreSQL's hooks create or copy the data unless one of these exists, whatever else is left.
POSTGRESQL_DATA: Final = re.compile(r"pgdata(\.verified)?")


def get_kind(prepared: PreparedRelease | None) -> str:
    """Return the kind of database server, or "". Habitat's packages store their data otherwise."""
    if prepared is None:
        return ""
    metadata = prepared.package.metadata
    is_server = metadata.ident.name in DATA_SERVERS and metadata.strict_templates
    return metadata.ident.name if is_server else ""


def get_data_dir(service: Service) -> Path:
    return service.host.root.service(service.name) / "data"


def has_data(service: Service, prepared: PreparedRelease | None) -> bool:
    """Return whether a service that has started has anything to lose."""
    if kind := get_kind(prepared):
        is_cache = kind == "redis" and not (service.run.cfg or {}).get("save")
        return service.machine.state is ServiceState.READY and not is_cache
    return find_data_file(service) is not None


def is_empty(service: Service, prepared: PreparedRelease | None) -> bool:
    directory = get_data_dir(service)
    if get_kind(prepared) == "postgresql":
        with suppress(OSError):
            return not any(POSTGRESQL_DATA.fullmatch(path.name) for path in directory.iterdir())
    return is_data_dir_empty(directory)


def find_data_file(service: Service) -> Path | None:
    directory = get_data_dir(service)
    for parent, children, names in os.walk(directory):
        children[:] = set(children).difference(NON_DATA_ENTRIES)
        for path in (Path(parent, name) for name in names):
            if not NOT_DATA.match(str(path.relative_to(directory))):
                return path
    return None


def observe(
    view: RingView,
    service: Service,
    prepared: PreparedRelease | None,
    config: Mapping[str, Any],
    *,
    has_found_no_backup: bool,
    is_uncompared: bool,
) -> Situation:
    """Return the situation. A job has no prepared release before its first run."""
    local, kind = view.records.get(view.name), get_kind(prepared)
    mark = read_mark(get_data_dir(service))
    marked = mark.resolve(view.known, local.held)
    is_same_inode = bool(local.inode) and local.inode == mark.inode
    has_leader = service.spec.topology is Topology.LEADER
    serving = view.host.census.serving_members(view.group)
    own_backups = config.get("backup") if kind == "postgresql" else None
    return Situation(
        kind=kind,
        is_replicated=has_leader and prepared is not None and prepared.templates.uses_founder,
        has_several_hosts=view.has_several_hosts,
        declares_separate_data=view.settings.is_separate,
        has_backups=view.name in view.declaration.backups.services,
        has_host_backups=view.backup_place == local.settings_digest == HOST_PLACE,
        restores_itself=isinstance(own_backups, Mapping) and bool(own_backups.get("restore")),
        is_host_bound=service.spec.ident.name in HOST_BOUND_PACKAGES,
        known=view.known,
        holders=view.list_holders(),
        leader=_observe_leader(view, service) if has_leader else Leader.OTHER,
        has_serving_peer=any(member.sys.member_id != view.own_id for member in serving),
        is_loss_confirmed=bool(view.host.leases.get_recovery_term(service.spec.service_group)),
        has_absent_member=has_leader and _has_absent_member(view, service),
        is_assigned=view.is_assigned(view.own_id),
        is_running=service.machine.state in UP_STATES,
        is_empty=is_empty(service, prepared),
        is_listed=view.own_id in view.list_receivers(view.name),
        held=marked or local.held,
        is_retired=local.is_retired,
        is_unmarked=mark.is_supported and marked is None,
        has_same_directory=marked is not None or is_same_inode,
        has_had_files=local.has_had_files,
        is_behind_backups=checkpoints.is_behind(view),
        is_uncompared=is_uncompared and bool(checkpoints.read_current(view).owner),
        staged=local.staged,
        has_begun_move=local.has_begun_move,
        has_found_no_backup=has_found_no_backup,
        has_recovery_choice=local.find_recovery(view.known) is not None,
        is_accepted=local.is_accepted,
        timeline=_observe_timeline(view, service, prepared)
        if prepared and kind == "postgresql"
        else None,
    )


def _observe_timeline(view: RingView, service: Service, prepared: PreparedRelease) -> int | None:
    """Return the timeline of data that must be converted, or 0 if a standby has written it."""
    directory = get_data_dir(service) / "pgdata"
    if not view.settings.upgrade_to:
        return None
    written, major = read_postgresql_version(directory), get_major_version(prepared.package.ident)
    if not view.settings.may_convert(written, major):
        return None
    if (directory / "standby.signal").exists():
        return 0
    # A segment's name begins with its timeline.
    names = (path.name for path in (directory / "pg_wal").glob("?" * 24))
    return max((int(name[:8], 16) for name in names if WAL_SEGMENT.fullmatch(name)), default=0)


def _has_absent_member(view: RingView, service: Service) -> bool:
    electors = view.host.leases.list_elector_ids(service.spec.service_group)
    present = {member.hex() for member in view.host.ring.get_responsive_member_ids()}
    return not present.issuperset((*electors, *view.list_receivers(view.name)))


def _observe_leader(view: RingView, service: Service) -> Leader:
    leases, group = view.host.leases, service.spec.service_group
    if leases.token(group) is not None:
        return Leader.FOUNDER if leases.is_founder(group) else Leader.THIS_HOST
    leader = leases.leader(group)
    report = view.read_reports(view.name).get(leader[0]) if leader is not None else None
    is_holder = report is not None and report.holds_known and report.known == view.known
    return Leader.HOLDER if is_holder else Leader.OTHER
