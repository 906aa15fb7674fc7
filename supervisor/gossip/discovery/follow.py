"""Run the discovery sources and contact every discovered address that has no known ring member.

A source that stops or fails is restarted after a delay, without affecting the other sources.

New addresses are contacted immediately and then retried indefinitely with backoff, so a configured
peer is never abandoned. Each attempt uses a random sample of at most RING_JOINS_MAX addresses,
which is the limit on pending join requests. Join requests are rate-limited, no matter how often a
source's addresses change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection, Iterable, Sequence
from functools import partial
from random import Random
from typing import Final

from steadlib.limits import DISCOVERY_INTERVAL_S, RING_JOINS_MAX
from steadlib.listing import summarize_names
from supervisor.gossip.discovery.source import (
    ErrorReporter,
    InstanceSource,
    LogCallback,
    PeerSource,
    list_accepted,
    truncate,
)
from supervisor.gossip.messages import Address
from supervisor.gossip.wire.receive_budget import TokenBucket

# The maximum number of join requests per second. Discovered addresses may be forged.
JOIN_REQUESTS_PER_S: Final = 64.0
# The initial and maximum delay between join attempts. A rebooted rack rejoins within seconds.
JOIN_BACKOFF_S: Final = (1.0, 30.0)


class DiscoveryRunner:
    """A task that runs discovery sources and tries to join the peers that they find.

    `join(addresses)` sends the join requests. `live_addresses()` returns the addresses of all live
    members, including the local one. If a source fails, the error is reported through `log` and the
    source is restarted after `retry_s` seconds. `rng` is used to sample addresses and to add
    jitter.
    """

    def __init__(
        self,
        sources: Sequence[PeerSource],
        *,
        join: Callable[[Iterable[Address]], None],
        live_addresses: Callable[[], Iterable[Address]],
        rng: Random,
        log: LogCallback,
        retry_s: float = DISCOVERY_INTERVAL_S,
    ) -> None:
        self.sources = sources
        self.discovered: dict[str, frozenset[Address]] = {}
        self._join = join
        self._live_addresses = live_addresses
        self._rng = rng
        self._retry_s = retry_s
        self._source_errors = {
            source.name: ErrorReporter(
                partial(_report_source_status, log, source.name), "recovered", retry_s
            )
            for source in sources
        }
        self._addresses_changed = asyncio.Event()
        # The instances that are still contacted, but that this host no longer waits for.
        self._not_awaited: set[Address] = set()

    def get_error(self, source: PeerSource) -> str:
        """Return the source's current error message, or an empty string if it has none."""
        return self._source_errors[source.name].current_error or source.error_reporter.current_error

    def explain_not_joined(
        self, own_addresses: Collection[Address], *, awaits_all: bool = False
    ) -> str:
        """Explain why no member has been reached through `--join` yet.

        Return an empty string if the `--join` sources list no host other than this one. Hosts given
        with `--peer` are ignored because they may be started later.
        """
        for source in self.sources:
            if not source.name.startswith("--join "):
                continue
            if error := self.get_error(source):
                return f"{source.name}: {error}"
            if source.name not in self.discovered:
                return f"{source.name} has not responded yet"
            ignored = () if awaits_all else self._not_awaited
            if missing := self.discovered[source.name].difference(own_addresses, ignored):
                names = summarize_names(_name_hosts(source, missing))
                return f"{source.name} lists hosts that have not responded: {names}"
        return ""

    async def refresh_instances(
        self, known_addresses: Collection[Address], *, waits_for_launching: bool
    ) -> None:
        """Query the cloud sources now, and update the set of instances that this host waits for.

        Terminated instances are removed from the set. Instances that are not in service, such as
        those that are still launching, stay in the set only if `waits_for_launching` is true.
        """
        not_awaited: set[Address] = set()
        for source in self.sources:
            if isinstance(source, InstanceSource) and await source.query_once():
                addresses = list_accepted(source.candidates)
                self._set_discovered(source, addresses)
                if not waits_for_launching:
                    missing = addresses.difference(known_addresses)
                    not_awaited |= await source.find_not_in_service(missing)
        self._not_awaited = not_awaited

    def _set_discovered(self, source: PeerSource, addresses: frozenset[Address]) -> None:
        if self.discovered.get(source.name) != addresses:
            self.discovered[source.name] = addresses
            self._addresses_changed.set()

    async def run(self) -> None:
        """Run the sources and the join loop until cancelled."""
        async with asyncio.TaskGroup() as tasks:
            for source in self.sources:
                tasks.create_task(self._watch_source(source), name=source.name)
            tasks.create_task(self._send_join_requests(), name="join")

    async def _watch_source(self, source: PeerSource) -> None:
        error_reporter = self._source_errors[source.name]
        while True:
            try:
                async for addresses in source.addresses():
                    error_reporter.update("")
                    self._set_discovered(source, addresses)
            except Exception as error:  # noqa: BLE001  bad input must not be fatal
                error_reporter.update(f"{type(error).__name__}: {truncate(str(error))}")
            await asyncio.sleep(self._retry_s)

    async def _send_join_requests(self) -> None:
        """Send join requests to the discovered addresses that have no live member, indefinitely."""
        min_wait_s, max_wait_s = JOIN_BACKOFF_S
        wait_s = min_wait_s
        now = asyncio.get_running_loop().time
        rate_limit = TokenBucket(JOIN_REQUESTS_PER_S, RING_JOINS_MAX, now())
        while True:
            discovered = frozenset().union(*self.discovered.values())
            missing = discovered.difference(self._live_addresses())
            chosen = self._rng.sample(sorted(missing), min(len(missing), RING_JOINS_MAX))
            if targets := [address for address in chosen if rate_limit.take(now())]:
                self._join(targets)
            timeout_s = None  # Without any address, wait until a source finds one.
            if any(self.discovered.values()):
                timeout_s = wait_s * self._rng.uniform(0.8, 1.2)
            try:
                async with asyncio.timeout(timeout_s):
                    await self._addresses_changed.wait()
            except TimeoutError:
                wait_s = min(wait_s * 2, max_wait_s) if missing else min_wait_s
            else:
                self._addresses_changed.clear()
                wait_s = min_wait_s


def _name_hosts(source: PeerSource, addresses: Collection[Address]) -> list[str]:
    """Return the instance names of these addresses, or the IP addresses if there are no names."""
    candidates = source.candidates if isinstance(source, InstanceSource) else ()
    names = {candidate.address: candidate.name for candidate in candidates if candidate.accepted}
    return sorted(names.get(address, address[0]) for address in addresses)


def _report_source_status(log: LogCallback, name: str, status: str) -> None:
    log(f"{name}: {status}")
