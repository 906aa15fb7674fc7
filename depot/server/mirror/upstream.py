"""A pull-through mirror of an upstream depot.

On the first request for a package, the mirror fetches it, verifies it and publishes it locally.
Hosts get the same releases as they would upstream (see upstream_offers.py). A channel is checked
again after RECHECK_INTERVAL_S seconds. If the upstream is unreachable or slow, requests are served
from local data, and the refresh continues in the background.

A mirrored origin belongs to a system account and has the upstream's keys. An origin created locally
is never mirrored, so the depot refuses to create one that exists upstream.

app.py decides which requests trigger a lookup.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from contextlib import suppress
from pathlib import Path
from types import TracebackType
from typing import Final, Self
from weakref import WeakValueDictionary

from msgspec.structs import replace

from depot.channels import UNSTABLE
from depot.client import lifecycle
from depot.client.api import Depot
from depot.client.requests import ClientSettings
from depot.client.responses import Notice, RemotePackage
from depot.client.retry import Backoff
from depot.server.access import UPSTREAM_ACCOUNT, UPSTREAM_FALLBACK_ACCOUNT, StoredToken
from depot.server.database.catalog import DepotAccount
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.log import log
from depot.server.mirror import upstream_offers
from depot.server.mirror.refreshes import Refreshes
from depot.server.mirror.signed_states import StateCopier
from depot.server.publish import UploadParameters, UploadReceiver
from depot.server.request import UpstreamQuery
from depot.server.store import Store
from hart.ident import Ident
from hart.keys.cache import PublicSigningKey, parse_key
from hart.target import Target
from steadlib.errors import ConflictError, NotFoundError, SteadError, UnavailableError
from steadlib.limits import COPY_CHUNK_SIZE

MIRROR_ACCOUNT: Final = UPSTREAM_ACCOUNT
# The minimum interval between upstream lookups of the same item, even after a failure.
RECHECK_INTERVAL_S: Final = 10.0
# How long a request that local data can satisfy waits for the upstream.
REFRESH_WAIT_S: Final = 2.0
SHORTEST_POLL_S: Final = 0.001  # Unlike a plain lookup, a poll is never skipped as too recent.
MAX_RECENT_LOOKUPS: Final = 10_000  # The maximum number of recent lookups to remember.
CLIENT_TIMEOUTS: Final = ClientSettings(
    connect_s=5, request_s=30, backoff=Backoff(tries=2, connect_tries=1)
)


def _create_client(url: str, token: str | None) -> Depot:
    # `token_from` is the name of an environment variable, not a secret.
    return Depot(url, token=token, pace=CLIENT_TIMEOUTS, token_from="STEAD_UPSTREAM_TOKEN")  # noqa: S106


class Upstream:
    """A client that mirrors an upstream depot. Use it as an async context manager."""

    def __init__(
        self, url: str, token: str | None, store: Store, publisher: UploadReceiver
    ) -> None:
        # One client asks for packages in Stead's format, and the other only for Habitat's format.
        self._stead_client = _create_client(url, token)
        self._habitat_client = _create_client(url, token)
        self._habitat_client.reads_stead = False
        self.url = self._stead_client.url
        self._store, self._publisher = store, publisher
        self._account: str | None = None
        self._lookup_times = dict[tuple[str, ...], float]()
        self._refreshes = Refreshes()
        self._states = StateCopier(
            client=self._stead_client,
            store=store,
            refreshes=self._refreshes,
            write=self._write,
            fetch_with_dependencies=self._fetch_with_dependencies,
        )
        self._locks: WeakValueDictionary[str, asyncio.Lock] = WeakValueDictionary()

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        await self._refreshes.cancel()
        for client in (self._stead_client, self._habitat_client):
            await client.__aexit__(kind, error, trace)

    async def sync(self, query: UpstreamQuery) -> bool:
        """Sync the origin, channel or package that a request refers to.

        Return True if the request's long-poll wait has already taken place upstream.
        """
        origin = await self._store.read(lambda reader: reader.get_origin(query.origin))
        if origin is not None and origin.owner != await self._get_owner():
            return False
        release = await self._find_local(query)
        if query.wait_s and release is not None and str(release) != query.known_ident:
            # The mirror already has a response to this long poll, which only needs to be confirmed.
            query = replace(query, wait_s=SHORTEST_POLL_S)
        can_serve = origin is not None and (query.ident is None or release is not None)
        has_waited = await self._refreshes.run(
            object() if query.wait_s else query,  # Each long poll has its own deadline.
            lambda: self._refresh(query),
            query.wait_s + REFRESH_WAIT_S if can_serve else None,
        )
        return has_waited is None or has_waited

    async def _find_local(self, query: UpstreamQuery) -> Ident | None:
        return await self._store.read(lambda reader: upstream_offers.find_local(reader, query))

    async def _refresh(self, query: UpstreamQuery) -> bool:
        try:
            if not await self._sync_origin(query.origin):
                return False
            if query.ident is None:
                if not self._should_skip_lookup("state", query.origin, query.channel):
                    await self._states.sync(query.origin, query.channel, REFRESH_WAIT_S)
                return False
            if query.ident.is_full:
                await self._fetch_release(query.ident, query)
                return False
            return await self._sync_newest(query.ident, query)
        except SteadError as error:
            log("upstream.failed", thing=error.thing, cause=error.cause)
            return False

    def _should_skip_lookup(self, *key: str) -> bool:
        """Return True if `key` was looked up recently. Otherwise, record a lookup now."""
        now = asyncio.get_running_loop().time()
        if now - self._lookup_times.get(key, -RECHECK_INTERVAL_S) < RECHECK_INTERVAL_S:
            return True
        # Reinsert the key, so that the dictionary stays ordered from oldest to newest.
        self._lookup_times.pop(key, None)
        self._lookup_times[key] = now
        while len(self._lookup_times) > MAX_RECENT_LOOKUPS:
            del self._lookup_times[next(iter(self._lookup_times))]
        return False

    # Origins.

    async def has_origin(self, origin: str) -> bool:
        """Return whether the upstream has an origin, or raise UnavailableError if unknown."""
        try:
            await self._stead_client.origin(origin)
        except NotFoundError:
            return False
        except SteadError as error:
            cause = (
                "cannot be created now: the upstream depot is not responding and may already have "
                "an origin with this name"
            )
            raise UnavailableError(f"origin {origin}", cause, next="try again later") from error
        return True

    async def _get_owner(self) -> str:
        """Return the name of the account that owns mirrored origins."""
        if self._account is None:
            creator_query = (
                "SELECT account FROM audit WHERE action = 'account.create' AND subject = ?"
            )
            row = await self._store.read(
                lambda reader: reader.fetch_one(creator_query, MIRROR_ACCOUNT)
            )
            # If a user created an account with the usual name, use the fallback name instead.
            self._account = (
                MIRROR_ACCOUNT
                if row is None or row["account"] == MIRROR_ACCOUNT
                else UPSTREAM_FALLBACK_ACCOUNT
            )
        return self._account

    async def _write[T](self, change: Callable[[SqliteWriter], T]) -> T:
        return await self._store.write(change, by=await self._get_owner())

    async def _sync_origin(self, origin: str) -> bool:
        """Return whether an origin is mirrored, creating it and syncing its keys as needed."""
        local_origin = await self._store.read(lambda reader: reader.get_origin(origin))
        if local_origin is not None and local_origin.owner != await self._get_owner():
            return False
        if self._should_skip_lookup(origin):
            return local_origin is not None
        try:
            await self._stead_client.origin(origin)
        except NotFoundError:
            return local_origin is not None
        if local_origin is None:
            with suppress(ConflictError):  # A concurrent request may have created the origin first.
                await self._write(
                    lambda writer: writer.add_origin(
                        origin, writer.ensure_account(writer.account_name).id
                    )
                )
        local_revisions = set(
            await self._store.read(lambda reader: reader.list_key_revisions(origin))
        )
        for name in await self._stead_client.public_keys(origin):
            if name.revision in local_revisions:
                continue
            key = parse_key(await self._stead_client.public_key(name))
            if isinstance(key, PublicSigningKey) and key.key == name:
                await self._add_key(origin, key)
        await self._sync_notices(origin)
        return True

    async def _add_key(self, origin: str, key: PublicSigningKey) -> None:
        with suppress(ConflictError):  # A concurrent request may have added the key first.
            await self._write(lambda writer: writer.add_key(origin, key.key.revision, key.text()))

    async def _sync_notices(self, origin: str) -> None:
        """Sync an origin's yank and deprecation notices and its revoked keys.

        Errors are only logged, so that they do not prevent packages from being fetched.
        """
        try:
            remote = await lifecycle.notices(self._stead_client, origin)
            if remote is None:
                return
            changed_notices = await self._store.read(
                lambda reader: upstream_offers.diff_notices(reader, origin, remote.notices)
            )
            if changed_notices:
                await self._apply_notice_changes(changed_notices)
            for channel in remote.revoked_in:
                await self._states.sync_withdrawals(origin, channel)
        except SteadError as error:
            log("upstream.failed", thing=error.thing, cause=error.cause)

    async def _apply_notice_changes(self, changed_notices: dict[str, Notice | None]) -> None:
        """Store the notices, which are keyed by ident, and remove those that are None."""
        cleared = [Ident.parse(text) for text, notice in changed_notices.items() if notice is None]
        unyanked = [ident for ident in cleared if ident.is_full]
        # The upstream also stops listing a yank notice if it hides the release, so a missing notice
        # does not prove that the yank was undone. Keep the release yanked here unless the upstream
        # offers it again.
        changed_notices |= upstream_offers.build_withdrawal_notices(
            [ident for ident in unyanked if not await self._offers_release(ident)]
        )
        await self._write(lambda writer: upstream_offers.apply_notices(writer, changed_notices))

    # Packages.

    async def _sync_newest(self, package_ident: Ident, query: UpstreamQuery) -> bool:
        """Sync a channel's newest release, and return whether a long poll has waited upstream."""
        channel = query.channel
        lookup_key = (str(package_ident), channel, query.target, str(query.accepts_stead_format))
        if not query.wait_s and self._should_skip_lookup(*lookup_key):
            return False
        client = self._stead_client if query.accepts_stead_format else self._habitat_client
        known_ident = Ident.parse(query.known_ident) if query.known_ident else None
        remote_package = await client.latest(
            package_ident,
            channel=channel,
            target=query.target,
            known=known_ident,
            wait_s=query.wait_s,
        )
        newest_ident = None if remote_package is None else remote_package.ident
        # The previous state may not list a package that is new to the mirror.
        is_new = remote_package is not None and await self._find_local(query) is None
        if remote_package is not None:
            await self._publish(remote_package, client)
        try:
            await self._states.sync(query.origin, channel, None if is_new else REFRESH_WAIT_S)
        except SteadError as error:
            log("upstream.failed", thing=error.thing, cause=error.cause)
        if channel == UNSTABLE:
            await self._yank_withdrawn_releases(package_ident, query.target, newest_ident)
        await self._write(
            lambda writer: upstream_offers.set_channel_head(
                writer, package_ident, channel, query.target, newest_ident
            )
        )
        return bool(query.wait_s)

    async def _yank_withdrawn_releases(
        self, package_ident: Ident, target: str, newest: Ident | None
    ) -> None:
        """Make the upstream's newest release the one that hosts select.

        Newer local releases that are hidden or deleted upstream are yanked.
        """
        newer = await self._store.read(
            lambda reader: upstream_offers.find_newer(
                reader, package_ident, target, newest, channel=UNSTABLE
            )
        )
        if removed := [ident for ident in newer if not await self._offers_release(ident)]:
            await self._write(
                lambda writer: upstream_offers.apply_notices(
                    writer, upstream_offers.build_withdrawal_notices(removed)
                )
            )
        # If this mirror yanked the newest release earlier, unyank it now that it is offered again.
        if newest is not None and await self._store.read(
            lambda reader: upstream_offers.is_withdrawn(reader, newest, target)
        ):
            await self._write(
                lambda writer: upstream_offers.apply_notices(writer, {str(newest): None})
            )

    async def _offers_release(self, ident: Ident) -> bool:
        """Return whether the upstream offers a release for any locally mirrored target."""
        targets = await self._store.read(lambda reader: upstream_offers.list_targets(reader, ident))
        for target in targets:
            remote_package = await self._stead_client.package(ident, target=target)
            if remote_package is not None and not remote_package.yanked:
                return True
        return False

    async def _fetch_with_dependencies(self, query: UpstreamQuery) -> None:
        """Fetch what the mirror lacks of a release and its runtime dependencies."""
        ident = query.ident
        assert ident is not None
        if await self._find_local(query) is None:
            await self._download_release(ident, query)
        package = await self._store.read(lambda reader: reader.get_package(ident, query.target))
        for dependency in map(Ident.parse, package.artifact.tdeps if package else ()):
            is_missing = await self._find_local(replace(query, ident=dependency)) is None
            if is_missing and await self._sync_origin(dependency.origin):
                await self._download_release(dependency, query)

    async def _fetch_release(self, ident: Ident, query: UpstreamQuery) -> None:
        """Fetch a release unless it is already stored in a format the client supports."""
        lookup_key = (str(ident), query.target, str(query.accepts_stead_format))
        if await self._find_local(query) is None and not self._should_skip_lookup(*lookup_key):
            await self._download_release(ident, query)

    async def _download_release(self, ident: Ident, query: UpstreamQuery) -> None:
        client = self._stead_client if query.accepts_stead_format else self._habitat_client
        remote_package = await client.package(ident, target=query.target)
        if remote_package is not None:
            await self._publish(remote_package, client)

    async def _publish(self, remote_package: RemotePackage, client: Depot) -> None:
        with self._refreshes.downloading():
            await self._download_and_publish(remote_package, client)

    async def _download_and_publish(self, remote_package: RemotePackage, client: Depot) -> None:
        ident, target = remote_package.ident, Target(remote_package.target)
        lock = self._locks.setdefault(remote_package.checksum, asyncio.Lock())
        # Many hosts request a new release at the same time, but it should be downloaded only once.
        async with lock:
            existing = await self._store.read(lambda reader: reader.get_package(ident, target))
            if existing is not None and existing.find_file(remote_package.checksum):
                return
            path = await client.download_record(remote_package, into=self._store.directory / "tmp")
            try:
                account = await self._write(
                    lambda writer: writer.ensure_account(writer.account_name)
                )
                system_token = _build_placeholder_token(account)
                parameters = UploadParameters(
                    ident=ident, target=target, checksum=remote_package.checksum
                )
                await self._publisher.publish(
                    parameters, _read_blocks(path), by=system_token, announced=remote_package.size
                )
                if remote_package.notices or remote_package.revoked_in:
                    await self._sync_notices(ident.origin)
            finally:
                path.unlink(missing_ok=True)


def _build_placeholder_token(account: DepotAccount) -> StoredToken:
    """Build a token that only names the publishing account. It is never stored or verified."""
    return StoredToken(
        public_id="",
        account_id=account.id,
        account=account.name,
        digest=b"",
        scopes=(),
        created_us=0,
        expires_us=0,
    )


async def _read_blocks(path: Path) -> AsyncIterator[bytes]:
    with path.open("rb") as file:
        while block := file.read(COPY_CHUNK_SIZE):
            yield block
