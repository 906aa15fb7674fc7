"""Observe whether an application works with restored data, for the restore's lead and command.

A *part* is one of the restored services. A member has *switched* once its data directory has the
restored data, and a *migration* is a release hook that is repeated for that data.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping

from steadlib.listing import summarize_names
from supervisor.base import clock
from supervisor.fleet.core.data_reports import Migration
from supervisor.fleet.core.restore_rules import Watch, WatchedGroup, has_begun
from supervisor.fleet.data.client_pause import list_paused_clients
from supervisor.fleet.data.migrations_after_restore import is_in_service, list_migrations
from supervisor.fleet.data.ring_view import RingView
from supervisor.model.groups.change_outcome import ChangeOutcome, ChangeState
from supervisor.model.reverse_proxy import PROXY_PACKAGES


def list_affected(view: RingView, parts: Iterable[str]) -> list[str]:
    """Return the parts and their clients."""
    return sorted({name for part in parts for name in (part, *view.declaration.list_clients(part))})


def list_serving(view: RingView, parts: Iterable[str]) -> list[str]:
    """Return those of the parts and their clients that serve now."""
    serving = []
    for name in list_affected(view, parts):
        members = view.host.census.serving_members(view.view_other(name).group)
        if members and members[0].pkg.name not in PROXY_PACKAGES:
            serving.append(name)
    return serving


def list_still_running(view: RingView, names: Iterable[str]) -> list[str]:
    """Return those of the services that the present revision has neither removed nor stopped."""
    services = view.declaration.services
    specs = {name: services[name].parse() for name in names if name in services}
    return [name for name, spec in specs.items() if spec.should_run and not spec.is_job]


class Watcher:
    """The lead's observations. `hosts` has each part's host, and `names` what must serve again."""

    def __init__(self, restore_id: str, hosts: Mapping[str, str], names: Collection[str]) -> None:
        self._restore_id, self._hosts, self._names = restore_id, hosts, names
        self._began_at = self._starting_since = self._serving_since = clock.now()
        self._absent_since: dict[str, float] = {}
        self._processes: set[tuple[str, str, int]] = set()

    def observe(self, view: RingView) -> Watch:
        now = clock.now()
        parts = [view.view_other(name) for name in self._hosts]
        self._absent_since = {
            part.name: self._absent_since.get(part.name, now)
            for part in parts
            if self._is_absent(part)
        }
        migrations = {(name, state) for part in parts for name, _, state in list_migrations(part)}
        # A client that was stopped, or whose hosts are lost, says nothing about the data.
        groups = [
            self._observe_group(other, migrations)
            for other in map(view.view_other, self._names)
            if other.name in self._hosts or view.host.census.reachable_members(other.group)
        ]
        absent_s = {name: now - since for name, since in self._absent_since.items()}
        watch = Watch(groups=tuple(groups), absent_s=absent_s)
        if not watch.are_servers_ready:
            self._starting_since = now
        processes = {
            (name, member.sys.member_id, member.instance_id)
            for name in self._names
            for member in view.host.census.serving_members(view.view_other(name).group)
        }
        if watch.list_unavailable() or not watch.are_servers_ready or self._processes - processes:
            self._serving_since = now
        self._processes = processes
        return Watch(
            groups=watch.groups,
            absent_s=absent_s,
            elapsed_s=now - self._began_at,
            starting_s=now - self._starting_since,
            serving_s=now - self._serving_since,
        )

    def _is_absent(self, part: RingView) -> bool:
        if not has_begun(part.known, self._restore_id):
            return True
        return not (part.is_reachable(self._hosts[part.name]) or is_in_service(part))

    def _observe_group(
        self, view: RingView, migrations: Collection[tuple[str, Migration]]
    ) -> WatchedGroup:
        members, is_part = view.host.census.reachable_members(view.group), view.name in self._hosts
        is_serving = any(member.serving for member in members)
        if is_part:
            is_serving = has_begun(view.known, self._restore_id) and is_in_service(view)
        failure = ""
        if (view.name, Migration.FAILED) in migrations:
            failure = "fails in its release hook with the restored data"
        elif not is_serving and any(member.failing for member in members):
            failure = "keeps failing with the restored data"
        return WatchedGroup(
            name=view.name,
            is_part=is_part,
            is_serving=is_serving,
            is_migrating=(view.name, Migration.PENDING) in migrations,
            failure=failure,
        )


def observe_service(view: RingView, member_id: str) -> ChangeOutcome:
    """Return whether every reachable member serves with the latest data and its migrations."""
    host, subject = view.host, f"service {view.name}"
    holders, migration = view.list_switched_members(), _observe_migrations(view)
    if migration.state is ChangeState.FAILED and member_id in holders:
        return migration
    spec = view.declared.parse() if view.declared else None
    service = host.services.get(view.name) if member_id == view.own_id else None
    spec = service.spec if service is not None else spec
    must_serve = spec is not None and spec.should_run and not spec.is_job
    members = host.census.reachable_members(view.group) if must_serve else ()
    waiting = {
        member.sys.member_id
        for member in members
        if not (member.serving and member.sys.member_id in holders)
    }
    if member_id not in holders or (must_serve and service and not service.serving):
        waiting.add(member_id)
    if waiting:
        names = sorted(host.leases.get_member_name(bytes.fromhex(key)) for key in waiting)
        reason = f"is starting with its new data on {summarize_names(names)}"
        return ChangeOutcome(ChangeState.PENDING, subject, reason, "stead fleet status")
    paused = list_paused_clients(view)
    if paused and migration.state is ChangeState.APPLIED:
        reason = f"is waiting for {summarize_names(paused)} to start"
        return ChangeOutcome(ChangeState.PENDING, subject, reason, "stead fleet status")
    return migration


def _observe_migrations(view: RingView) -> ChangeOutcome:
    """Return whether the release hooks have been repeated for a service's restored data."""
    outcome = ChangeOutcome(ChangeState.APPLIED, f"service {view.name}")
    for name, member_id, state in list_migrations(view):
        host_name = view.host.leases.get_member_name(bytes.fromhex(member_id))
        hook = f"the release hook of {name} on {host_name}"
        advice = f"stead --on {member_id[:8]} why {name}"
        if state is Migration.FAILED:
            reason = f"has been restored, but {hook} fails with that data"
            return ChangeOutcome(ChangeState.FAILED, outcome.subject, reason, advice)
        if state is Migration.PENDING:
            outcome = ChangeOutcome(
                ChangeState.PENDING, outcome.subject, f"is waiting for {hook}", advice
            )
    return outcome
