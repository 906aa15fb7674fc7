"""Estimate what a project would lose together with the host that has its data.

A service's *home* is the host with its data. An application without files has only its settings to
lose, so its home is that of the servers. Only the backups of the current data outside a home count.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence

from stead.files.backup_and_data_settings import format_location
from stead.hosts.login import Login
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from supervisor.fleet.core.data_reports import DataStatus, HeldCopy
from supervisor.model.backups.copy_state import STREAM_LAG_S
from supervisor.model.backups.data_loss import FILES, UPLOAD_LAG_S, DataLoss, choose_smallest
from supervisor.model.backups.source_paths import is_on_hosts


def list_losses(application: str, state: RingState, data: Sequence[DataStatus]) -> list[DataLoss]:
    """Return the loss for each kind of data, or nothing if the project has no data."""
    declaration = state.fleet.declaration
    stored = [item for item in data if item.has_data]
    if declaration.backups.is_declined or not stored:
        return []
    hosts = place_services(declaration, state)
    data_hosts = set[str]().union(*(hosts[item.service] for item in stored))
    losses = []
    for item in data:
        if item.has_data or item.service == application:
            kind = FILES if item.service == application else item.service[len(application) + 1 :]
            home = hosts[item.service] if item.has_data else data_hosts
            losses.append(
                choose_smallest([DataLoss(data=kind), *_estimate(kind, item, home, state)])
            )
    return sorted(losses, key=lambda loss: (loss.data == FILES, loss.data))


def _estimate(kind: str, item: DataStatus, home: set[str], state: RingState) -> Iterator[DataLoss]:
    """Yield the loss with each copy outside the home."""
    now_s, location = state.facts.now, format_location(item.place)
    written = HeldCopy(generation=item.saved_generation, saved=item.saved, dumped=item.dumped)
    is_shared = any(copy.is_shared for copy in item.copies.values())
    by_host = {key: copy for key, copy in item.copies.items() if not copy.is_shared}
    copies = {}
    if is_shared or not is_on_hosts(item.place):
        if item.is_log_current:
            yield DataLoss(data=kind, copy=location, loss_s=UPLOAD_LAG_S)
        copies[location] = written
    else:
        by_host[item.saved_by] = written
    for entry, host in state.fleet.declaration.hosts.items():
        if host.member_id in by_host.keys() - home and state.is_reachable(host.member_id):
            copies[str(Login.parse(entry))] = by_host[host.member_id]
    for name, copy in copies.items():
        # A restore takes the server's package and settings from a backup.
        has_backup = copy.saved or (location in copies and written.saved)
        if copy.generation != item.generation or not has_backup:
            continue
        saved_until = max(copy.dumped, copy.log_until) if kind == "postgresql" else copy.saved
        if copy.is_streaming:
            yield DataLoss(data=kind, copy=name, loss_s=STREAM_LAG_S)
        elif saved_until:
            loss_s = max(0, round(now_s - saved_until))
            yield DataLoss(data=kind, copy=name, saved_until=saved_until, loss_s=loss_s)
