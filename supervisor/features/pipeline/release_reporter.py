"""Report the running releases to the depot if `--report-releases` or a token file is set.

release_report.py defines the report's content and schedule. The ring chooses one host as the
sender, in the same way as for notifications. For that purpose, each host publishes its state as a
sender (`SenderReport`) to the ring. That state is not part of the report to the depot.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from hashlib import blake2b
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from hart.root import Root
from steadlib.errors import SteadError, with_next
from steadlib.files import write_atomic
from supervisor.base import clock
from supervisor.base.journal.writer import Level
from supervisor.base.part import HostPart
from supervisor.features.notifications.core.event_sender import (
    SenderReport,
    SenderStatus,
    choose_sender,
    collect_sender_reports,
)
from supervisor.features.pipeline.core import release_report
from supervisor.features.pipeline.core.release_report import Hosts, Releases
from supervisor.model.groups.census import Census
from supervisor.service.error_isolation import LoopErrorBoundary

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

RELEASES_POLL_S: Final = 5.0  # The interval between checks for changes to the running releases.
RELEASES_RETRY_S: Final = 60.0  # The retry interval after a failed report.
TOKEN_FILE: Final = "report-token"  # noqa: S105  It holds the depot's URL and the token.
SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before the first check.


class ReleaseReporter(HostPart):
    """The component that watches the running releases and reports them if it is the sender."""

    name = "release reporting"

    def __init__(self, host: HostPort) -> None:
        self._host = host
        self._sender_state: SenderReport | None = None  # None until monitoring has started.
        self._retry_at = 0.0
        self._last_message = ""
        self._cache: tuple[Census, float, Releases, Hosts, bytes] | None = None
        self._error_boundary = LoopErrorBoundary(host, "release reporting")

    def facts(self) -> dict[str, bytes]:
        """Return the records that this host publishes, by name."""
        return (
            {release_report.FACT_NAME: self._sender_state.encode_fact()}
            if self._sender_state is not None
            else {}
        )

    async def run(self) -> None:
        """Report changes periodically until cancelled."""
        await self._host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        while True:
            with self._error_boundary.guard("release reporting"):
                await self.report_changes()
            await asyncio.sleep(RELEASES_POLL_S)

    async def report_changes(self) -> None:
        """Send a report if one is due and this host is the sender.

        The first call only publishes this host as a candidate.
        """
        depot_url = self._host.depots.configured_url
        token = read_report_token(self._host.root, depot_url) if depot_url else ""
        if not (token or self._host.settings.report_releases):
            if self._sender_state is not None:
                self._sender_state = None
                self._host.sync.publish()
            return
        now = clock.wall()
        own_id = bytes.fromhex(self._host.sys.member_id)
        if self._sender_state is None:
            self._sender_state = SenderReport(monitoring_since=now)
            self._host.sync.publish()
            return
        members, records = self._host.ring.members, self._host.records
        fact = release_report.FACT_NAME
        reachable_senders = collect_sender_reports(records, members, fact, reachable=True)
        reachable_senders[own_id] = self._sender_state
        lost_senders = collect_sender_reports(records, members, fact, reachable=False)
        all_senders = lost_senders | reachable_senders
        if choose_sender(reachable_senders) != own_id or clock.now() < self._retry_at:
            return
        releases, hosts, digest = self._get_releases()
        if token:  # A replaced depot issues a new token, and has no report yet.
            digest = blake2b(digest + token.encode(), digest_size=len(digest)).digest()
        if not release_report.is_due(digest, all_senders.values(), now):
            return
        try:
            body = release_report.build_body(self._host.ring.name, releases, hosts, all_senders)
            ignored_origins = await self._host.depots.report_running(own_id.hex(), body, token)
        except SteadError as error:
            self._retry_at = clock.now() + RELEASES_RETRY_S
            self._log_once(
                f"cannot report running releases to the depot: {with_next(error)}", level="warning"
            )
            self._sender_state = replace(self._sender_state, status=SenderStatus.UNABLE)
        else:
            if ignored_origins:
                self._log_once(
                    f"the depot ignored the reports for {', '.join(ignored_origins)}: "
                    "this host's account is not a member of these origins"
                )
            else:
                self._log_once("reported to the depot")
            self._sender_state = release_report.mark_reported(
                replace(self._sender_state, status=SenderStatus.READY), digest, now
            )
        self._host.sync.publish()

    def _get_releases(self) -> tuple[Releases, Hosts, bytes]:
        """Return the report's content and digest, cached for a while unless the census changes."""
        census, now = self._host.census, clock.now()
        if self._cache is None or self._cache[0] is not census or now >= self._cache[1]:
            releases = release_report.collect_running_releases(census)
            hosts = release_report.collect_hosts(
                census, self._host.ring.members, self._host.records
            )
            digest = release_report.hash_releases(releases, hosts)
            self._cache = (
                census,
                now + release_report.REPORT_MIN_INTERVAL_S,
                releases,
                hosts,
                digest,
            )
        return self._cache[2:]

    def _log_once(self, message: str, level: Level = "info") -> None:
        if message != self._last_message:
            self._last_message = message
            self._host.journal.write("supervisor", "running releases", message, level=level)


def read_report_token(root: Root, depot_url: str) -> str:
    """Return the token for this depot, or an empty string. No other depot may receive it."""
    with suppress(OSError, ValueError):
        url, token = (root.sup / TOKEN_FILE).read_text("utf-8-sig").split()
        if url.rstrip("/") == depot_url.rstrip("/"):
            return token
    return ""


def write_report_token(root: Root, depot_url: str, token: str) -> None:
    write_atomic(root.sup / TOKEN_FILE, f"{depot_url} {token}\n".encode(), mode=0o600)
