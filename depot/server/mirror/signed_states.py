"""Copy the upstream's signed channel states, unmodified, so that hosts can verify them.

A host accepts only the newest release that a state lists. A state that only adds releases is
therefore stored after the mirror has downloaded them. A state that withdraws a release or a key is
stored immediately.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from dataclasses import dataclass, field

from depot import channel_state
from depot.channel_state import ChannelState
from depot.channels import UNSTABLE
from depot.client.api import Depot
from depot.server.database import trust_records
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.log import log
from depot.server.mirror.refreshes import Refreshes
from depot.server.request import UpstreamQuery
from depot.server.store import Store
from hart.artifact import FORMAT
from hart.ident import Ident
from hart.target import Target
from hart.version import ident_key
from steadlib.errors import SteadError


@dataclass(frozen=True, slots=True, kw_only=True)
class StateCopier:
    """The part of a mirror that keeps its signed states current."""

    client: Depot
    store: Store
    refreshes: Refreshes
    write: Callable[[Callable[[SqliteWriter], None]], Awaitable[None]]
    fetch_with_dependencies: Callable[[UpstreamQuery], Awaitable[None]]
    # Maps (origin, channel) to the last document that needs no further work.
    _finished: dict[tuple[str, str], bytes] = field(default_factory=dict)

    async def sync(self, origin: str, channel: str, timeout_s: float | None) -> None:
        """Copy a channel's state. Downloads continue in the background after `timeout_s`."""
        if (unfinished := await self.sync_withdrawals(origin, channel)) is not None:
            state, data = unfinished
            await self.refreshes.run(data, lambda: self._download_and_store(state, data), timeout_s)

    async def sync_withdrawals(
        self, origin: str, channel: str
    ) -> tuple[ChannelState, bytes] | None:
        """Fetch a channel's state, and store it now unless it only adds releases.

        Return the state and its document, or None if there is nothing new to download.
        """
        data = None if channel == UNSTABLE else await self.client.channel_state(origin, channel)
        if data is None or data == self._finished.get((origin, channel)):
            return None
        keys = await self.store.read(lambda reader: trust_records.load_origin_keys(reader, origin))
        state = channel_state.read(data, origin, channel, keys)
        stored = await self.store.read(
            lambda reader: trust_records.get_stored_state(reader, origin, channel)
        )
        local = channel_state.read(stored[1].encode(), origin, channel, keys) if stored else None
        if local is None or not only_adds_releases(local, state):
            await self.write(lambda writer: store_unless_older(writer, state, data))
        return state, data

    async def _download_and_store(self, state: ChannelState, data: bytes) -> bool:
        for query in await self.store.read(lambda reader: list_needed_releases(reader, state)):
            try:
                await self.fetch_with_dependencies(query)
            except SteadError as error:
                log("upstream.failed", thing=error.thing, cause=error.cause)
                # Keep the previous state if the upstream is down, but skip a single broken release.
                if not await self._is_reachable(state.origin):
                    return False
        await self.write(lambda writer: store_unless_older(writer, state, data))
        self._finished[state.origin, state.channel] = data
        return True

    async def _is_reachable(self, origin: str) -> bool:
        try:
            await self.client.origin(origin)
        except SteadError:
            return False
        return True


def only_adds_releases(before: ChannelState, after: ChannelState) -> bool:
    return after.revoked <= before.revoked and all(
        idents.issubset(after.releases.get(target, ()))
        for target, idents in before.releases.items()
    )


def store_unless_older(writer: SqliteWriter, state: ChannelState, data: bytes) -> None:
    stored = trust_records.get_stored_state(writer.reader, state.origin, state.channel)
    if stored is None or state.version >= stored[0]:
        trust_records.store_state(writer, state, data)


def list_needed_releases(reader: SqliteReader, state: ChannelState) -> list[UpstreamQuery]:
    """Return a query for each release in the state that supersedes one that the mirror has.

    Some hosts follow a single version of a package, so the newest release of each version is needed
    as well. Some hosts cannot read Stead's format, so the format of the superseded release is kept.
    """
    newest = {
        (target, ident.name, version): ident
        for target, idents in state.releases.items()
        for ident in sorted(idents, key=ident_key)
        for version in (None, ident.version)
    }
    sql = """
        SELECT p.ident, p.target FROM channels c
        JOIN channel_packages cp ON cp.channel_id = c.id
        JOIN packages p ON p.id = cp.package_id
        WHERE c.origin = ? AND c.name = ?
    """
    queries = []
    for row in reader.fetch_all(sql, state.origin, state.channel):
        ident, target = Ident.parse(row["ident"]), Target(row["target"])
        package = reader.get_package(ident, target)
        for version in (None, ident.version):
            successor = newest.get((target, ident.name, version))
            if successor is not None and successor != ident:
                query = UpstreamQuery(
                    origin=state.origin,
                    ident=successor,
                    channel=state.channel,
                    target=target,
                    accepts_stead_format=package is None or package.get_file(FORMAT) is None,
                )
                queries.append(query)
    return list(dict.fromkeys(queries))
