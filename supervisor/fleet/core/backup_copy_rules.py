"""Decide which hosts keep a copy of a service's backups, and what is wrong with those copies.

Backups in a directory are lost with the host that writes them, the *writer*. A *copy host* keeps
each of them in the same directory on its own disk, where it can restore them like its own.

- The copy hosts are listed hosts with the declared role, because they need the service's key. The
  declaration has their order of preference.
- A service on one host has one copy host. A service on several hosts has two, because either of
  them may be its writer.
- If each host has separate data, nothing is copied.
- A copy host that runs a client of a single PostgreSQL server also receives its log. The server
  admits no other hosts.
- A remote location outlives the writer, so a copy host then receives only that log.
"""

from __future__ import annotations

from collections.abc import Iterable
from typing import Final

from msgspec.structs import replace

from supervisor.fleet.core.data_reports import HeldCopy
from supervisor.fleet.core.declaration import Declaration, DeclaredData
from supervisor.model.backups.copy_state import RECORDING_DELAY_S, STREAM_LAG_S, CopyState
from supervisor.model.backups.log_state import LogState
from supervisor.model.backups.source_paths import is_on_hosts
from supervisor.model.spec.spec import Topology

PROBLEM_GRACE_S: Final = 90.0  # A restart of either host interrupts a copy.


def list_candidates(declaration: Declaration) -> list[str]:
    """Return the entries of the hosts that may keep a copy, the preferred ones first."""
    role, order = declaration.backups.copy_role, declaration.backups.copy_order
    entries = sorted(entry for entry, host in declaration.hosts.items() if role in host.roles)
    return [entry for entry in dict.fromkeys((*order, *entries)) if entry in entries]


def choose_copy_hosts(declaration: Declaration, service: str) -> list[str]:
    """Return the member IDs of a service's copy hosts."""
    backups, declared = declaration.backups, declaration.services.get(service)
    if not backups.copy_role or declared is None or service not in backups.services:
        return []
    hosts = [host for host in declaration.hosts.values() if host.member_id]
    member_ids = (declaration.hosts[entry].member_id for entry in list_candidates(declaration))
    candidates = list(filter(None, member_ids))
    own = [host.member_id for host in hosts if not set(host.roles).isdisjoint(declared.roles)]
    if len(own) <= 1:
        return [member_id for member_id in candidates if member_id not in own][:1]
    return [] if declaration.data.get(service, DeclaredData()).is_separate else candidates[:2]


def can_receive_log(declaration: Declaration, service: str, member_id: str) -> bool:
    """Return whether a copy host may stream a server's log. A replicated group has standbys."""
    spec = declaration.services[service].parse()
    names = declaration.list_services(declaration.list_roles(member_id))
    binds = (bind for name in names for bind in declaration.services[name].parse().binds)
    is_client = any(bind.group == str(spec.service_group) for bind in binds)
    return is_client and spec.topology is not Topology.LEADER


def describe_copy(backups: CopyState, log: LogState, now_s: float) -> HeldCopy:
    """Combine a host's states. The result stays the same while the log is arriving."""
    copy = HeldCopy(generation=backups.generation, is_shared=backups.is_shared)
    if not backups.is_damaged:
        copy = replace(copy, saved=backups.saved, dumped=backups.dumped)
    if (log.place, log.generation) != (backups.place, backups.generation) or not log.until:
        return copy
    if abs(now_s - log.until) <= STREAM_LAG_S + RECORDING_DELAY_S:
        return replace(copy, is_streaming=True)
    return replace(copy, log_until=log.until)


def needs_dump(place: str, copies: Iterable[HeldCopy]) -> bool:
    """Return whether a copy host could not restore a backup that relies on the log."""
    return is_on_hosts(place) and not all(copy.is_streaming or copy.is_shared for copy in copies)


def find_lasting_problem(copy: HeldCopy, now_s: float) -> str:
    return copy.problem if now_s - copy.failing_since >= PROBLEM_GRACE_S else ""
