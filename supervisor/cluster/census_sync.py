"""Synchronize this host's services with the census.

The census lists the members of each service group, with their addresses and health. It is built
from facts, which are ring records that each host writes about itself.

Changes to local services are published to the ring, and local services are notified of changes on
other hosts.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from contextlib import suppress
from typing import TYPE_CHECKING, Final

from steadlib.about import build
from steadlib.errors import SteadError
from steadlib.limits import FIRST_JOIN_WAIT_S, INITIAL_SYNC_WAIT_S
from supervisor.base import clock
from supervisor.base.condition import ChangeCondition, Debouncer
from supervisor.base.part import HostPart
from supervisor.cluster.lease.driver import Leases
from supervisor.model.groups import facts, jobs, release_hooks
from supervisor.model.groups.census import Census, GroupMember, LeaderCache
from supervisor.model.groups.census_cache import CensusCache
from supervisor.model.groups.facts import encode_facts
from supervisor.model.groups.first_sync import is_sync_complete
from supervisor.model.storage.new_ring import consume_new_ring_marker
from supervisor.ring.lock_notices import explain_hold
from supervisor.service.protection import BaseTunnel

if TYPE_CHECKING:
    from supervisor.service.host import HostResources


# The delay before a change is announced, which means published to the ring and passed to the local
# services. A crashed service restarts in less time, so the restart happens first.
ANNOUNCE_S: Final = 0.025
ANNOUNCE_MAX_S: Final = 2.0  # The maximum delay, reached on an overloaded host.
# The maximum share of event loop time spent on announcements. When 200 services start, each reads
# the census several times per second.
ANNOUNCE_SHARE: Final = 0.2


class CensusSync(HostPart):
    """The component that publishes local services and keeps the census up to date.

    - `is_initial_sync_complete` is true once the initial sync with the ring has finished, or if
      there are no other members.
    - `publish_errors` describes, for each group, the service data that cannot be published.
    - `services_notified` is notified when the census, the ring's records or the specs change.
      Unlike `host.changed`, it is not notified on every health check.
    """

    name = "initial sync"

    def __init__(self, host: HostResources, tunnel: BaseTunnel) -> None:
        self._host = host
        self.is_initial_sync_complete = False
        self._found_ring = False  # Also set when the wait for the ring times out.
        self._hold_reason = ""
        self._is_closed = False  # Services can no longer start tasks when the supervisor exits.
        self.publish_errors: dict[str, str] = {}
        self.services_notified = ChangeCondition()
        self._encoded_facts: facts.EncodedFacts = {}
        self._debouncer = Debouncer(
            self._notify_services,
            min_delay_s=ANNOUNCE_S,
            max_pause_s=ANNOUNCE_MAX_S,
            share=ANNOUNCE_SHARE,
        )
        # Whether a local service has changed since the last publication.
        self._publish_pending = False
        self._import_documents: Callable[[], Awaitable[None]] | None = None
        self._cache = CensusCache()
        self._tunnel = tunnel
        self._leader_cache = LeaderCache()
        self._render_census: Census | None = None
        # The census and the leases depend on each other, because the census lists the leaders and
        # elections read the census.
        self.leases = Leases(host, self)

    # Reading the census

    @property
    def census(self) -> Census:
        """The census of all known members. The same object is returned until it changes."""
        ring = self._host.ring
        this_member = bytes.fromhex(self._host.sys.member_id)
        census = self._cache.refresh(
            self._own_members,
            this_member,
            self._host.records,
            ring.get_member_health,
            ring.members.changes,
            ring.lock.membership if ring.lock.is_locked else None,
            network=self._tunnel.read_network(),
        )
        return self._leader_cache.with_leaders(census, self.leases.leaders)

    @property
    def render_census(self) -> Census:
        """The census used to render the files of running services.

        It never reverts to an older census. While a notification is pending, the previous census is
        reused, because the notification will render the files again.
        """
        if self._debouncer.is_pending and self._render_census is not None:
            return self._render_census
        return self.refresh_render_census()

    def set_retired(self, hosts: frozenset[bytes]) -> bool:
        return self._cache.set_retired(hosts)

    def refresh_render_census(self) -> Census:
        """Return the current census and use it for subsequent rendering.

        A service that started with an older census would be restarted immediately.
        """
        self._render_census = self.census
        return self._render_census

    @property
    def _own_members(self) -> tuple[GroupMember, ...]:
        return tuple(
            member
            for service in self._host.services.values()
            if (member := service.published.last_member or service.published.inactive_member)
        )

    # Publishing to the ring

    def facts(self) -> dict[str, bytes]:
        """Return the ring facts that describe this host and its services."""
        listed = {member.group for member in self._own_members}
        lists_all = not self._host.shutdown_reason and all(
            service.spec.service_group in listed or service.spec.is_job or service.is_unloading
            for service in self._host.services.values()
        )
        member_facts, self.publish_errors = encode_facts(
            self._own_members, self._host.sys, self._encoded_facts, build(), lists_all=lists_all
        )
        processes = [
            process
            for service in self._host.services.values()
            for process in (service, *service.processes.values())
        ]
        reports = [
            report
            for process in processes
            if process.job is not None and (report := process.job.report) is not None
        ]
        hooks = {
            service.spec.service_group: hook_report
            for service in self._host.services.values()
            if (hook_report := service.release_hook.report) is not None
        }
        all_facts = dict(member_facts)
        if reports:
            all_facts[jobs.JOBS] = jobs.write(reports)
        if hooks:
            all_facts[release_hooks.RELEASE_HOOKS] = release_hooks.write(hooks)
        return all_facts

    def publish(self) -> None:
        """Publish this host's facts to the ring now."""
        self._host.ring.publish()
        self._publish_pending = False

    def service_changed(self, *, immediately: bool) -> None:
        """Schedule the publication of a change to a service.

        Pass `immediately` when a process that serves requests is about to stop, so that other hosts
        learn of it without the usual delay.
        """
        self._publish_pending = True
        if immediately:
            # Services that stop together share one publication.
            asyncio.get_running_loop().call_soon(self.flush)
        self._debouncer.request_call()

    def flush(self) -> None:
        """Publish any pending changes."""
        if self._publish_pending:
            self.publish()

    # Notifying services

    def set_document_importer(self, callback: Callable[[], Awaitable[None]] | None) -> None:
        """Register a callback that adds documents to the ring.

        The callback runs after the initial sync and before services start.
        """
        self._import_documents = callback

    def hold_services(self, reason: str) -> None:
        """Prevent services from starting, or allow them to start if `reason` is empty."""
        if reason != self._hold_reason:
            self._hold_reason = reason
            self.rerender_services()

    @property
    def hold_reason(self) -> str:
        """The reason why no service may start yet."""
        return self._hold_reason or explain_hold(self._host.ring)

    async def run(self) -> None:
        await self.run_initial_sync()

    async def close(self) -> None:
        self._is_closed = True
        self.flush()

    async def run_initial_sync(self) -> None:
        """Wait for the initial sync with the ring, then re-render every service's files."""
        host = self._host
        is_new_ring = False
        with suppress(SteadError, OSError):
            is_new_ring = consume_new_ring_marker(host.settings.root.sup, clock.wall())
        is_synced = await host.changed.wait_until(self._is_synced, INITIAL_SYNC_WAIT_S)
        if self._import_documents is not None:
            await self._import_documents()
        self.is_initial_sync_complete = True
        # There is no ring to look for if this host creates it or has no peer sources.
        self._found_ring = is_synced or is_new_ring or not host.settings.ring.sources
        with suppress(SteadError, OSError):
            self.leases.update_leaders()
        self.refresh_render_census()
        self.rerender_services()
        if not self._found_ring:
            await self._wait_for_first_join()

    async def _wait_for_first_join(self) -> None:
        """Give a host that has not found its ring more time to join it and receive its records."""
        host, ring = self._host, self._host.ring
        deadline = clock.now() + FIRST_JOIN_WAIT_S
        while ring.not_joined_reason and clock.now() < deadline:
            # Poll, because a peer source that lists no other host triggers no notification.
            await host.changed.wait_until(lambda: not ring.not_joined_reason, 1.0)
        await host.changed.wait_until(
            lambda: not ring.list_peers() or self._is_synced(), INITIAL_SYNC_WAIT_S
        )
        self._found_ring = True
        self.rerender_services()

    def rerender_services(self) -> None:
        for service in list(self._host.services.values()):
            with service.error_boundary.guard("reading the census"):
                service.retry_or_rerender()
        self.services_notified.notify_all()
        self._host.changed.notify_all()

    def _is_synced(self) -> bool:
        host, ring = self._host, self._host.ring
        others = [member.id for member in ring.list_peers()]
        if ring.departure_reason:
            return True
        has_records = is_sync_complete(host.records, others, expects_peers=ring.expects_members)
        return has_records and self.leases.has_all_votes

    @property
    def waiting_reason(self) -> str:
        """The reason why this host cannot yet tell whether its groups have a last good state.

        That state is the release and configuration that a group's last rollout left it in. The
        string is empty once the host can tell, or when the wait has timed out.
        """
        if self.hold_reason:
            return self.hold_reason
        if self._found_ring:
            return ""
        return (
            self._host.ring.not_joined_reason or "this host has not received all ring records yet"
        )

    async def wait_for_initial_sync(self, timeout_s: float) -> None:
        """Wait for the initial sync. The timeout is doubled if documents must be imported too."""
        if self._import_documents is not None:
            timeout_s *= 2
        await self._host.changed.wait_until(lambda: self.is_initial_sync_complete, timeout_s)

    def notify_services_soon(self) -> None:
        """Schedule a notification that the census or the ring's documents may have changed."""
        self._debouncer.request_call()

    def _notify_services(self) -> None:
        host = self._host
        try:
            self.flush()
            for problem in self._cache.take_errors():
                host.journal.write(
                    "ring",
                    "census",
                    f"ignoring a record from another member: {problem}",
                    level="warning",
                )
        finally:  # Services receive the census even if publishing fails.
            census = self.refresh_render_census()
            for service in () if self._is_closed else list(host.services.values()):
                with service.error_boundary.guard("reading the census"):
                    service.inputs_changed(census)
            host.rollout_wakeup.set()
            self.services_notified.notify_all()
            host.changed.notify_all()
