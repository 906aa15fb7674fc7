"""An asyncio client for the depot's HTTP API, with one method per request.

A package record is the depot's description of a release, with its checksum and dependencies. It is
untrusted until the artifact's signature has been verified. A response that describes a different
package than the requested one is an error.

`subject` (or `thing`) names the subject of a request in error messages, and `parts` holds the
values for the placeholders in the route's path. `unstable` is the channel that contains every
published release.

See transport.py for timeouts and retries, download.py for resumable downloads, install.py for
choosing what to install, and upload.py for the publishing sequence.
"""

from __future__ import annotations

import asyncio
import json
import random
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from functools import cached_property, partial
from pathlib import Path
from types import TracebackType
from typing import TYPE_CHECKING, Any, BinaryIO, Final, Protocol, Self

from depot import routes
from depot.channels import NAME_PATTERN as CHANNEL_NAME_PATTERN
from depot.channels import UNSTABLE
from depot.client import download, responses
from depot.client.requests import (
    ClientSettings,
    DepotRequest,
    DepotResponse,
    RetryCallback,
    Sleep,
    check_url,
)
from depot.client.responses import RemoteChannel, RemoteOrigin, RemotePackage
from depot.client.role_token import RoleTokens
from depot.role_proof import AWS_STS
from hart.archive.package_format import PackageFormat, format_of
from hart.artifact import checksum
from hart.ident import ORIGIN, Ident
from hart.keys.cache import KeyName, PublicSigningKey, parse_key
from hart.package import read_artifact
from hart.target import host_target
from steadlib.cli.console import Progress
from steadlib.errors import (
    ConflictError,
    ErrorCode,
    FormatError,
    LimitError,
    NotFoundError,
    SteadError,
    TrustError,
    UnavailableError,
    UsageError,
)
from steadlib.http.network_error import ProxyError
from steadlib.http.proxy import parse_depot_proxy
from steadlib.limits import ATTESTATIONS_MAX, CHANNEL_STATE_MAX, DEPOT_KEY_MAX, DEPOT_PAGES_MAX
from steadlib.text import decode_text
from steadlib.version import VERSION

if TYPE_CHECKING:
    from depot.client.transport import Transport
# The maximum number of channels to search for a package. Each costs one request.
CHANNELS_ASKED_MAX: Final = 40
# The maximum number of package names to fetch for spelling suggestions (ten requests).
NAMES_ASKED_MAX: Final = 500
# The maximum length of a search term, which allows for an origin, a slash and a name.
SEARCH_TEXT_MAX: Final = 512


@dataclass(frozen=True, slots=True, kw_only=True)
class Uploaded:
    """The result of an upload. `new` is False if the depot already had an identical file."""

    ident: Ident
    target: str
    checksum: str
    new: bool


@dataclass(frozen=True, slots=True, kw_only=True)
class ChannelContent:
    """The releases in a channel that are available to hosts, grouped by target.

    `private` holds the releases that only members of the origin can see.
    """

    releases: dict[str, frozenset[Ident]]
    private: frozenset[Ident]


class UnreadFormatError(FormatError):
    """The depot cannot read Stead's package format."""

    def __init__(self, thing: str, artifact: Path) -> None:
        advice = (
            f"run stead pkg convert {artifact} DIR --format habitat and upload the result, or "
            "build with --format both"
        )
        super().__init__(
            thing,
            "the file is in Stead format, but this depot supports only Habitat's package format",
            next=advice,
        )


def quiet(_done: int, _total: int | None, /) -> None:
    """Ignore a progress update."""


def default_user_agent() -> str:
    """Return `stead/<version> (<target>; linux)`, from which the depot reads the target."""
    return routes.user_agent(VERSION, str(host_target()), "linux")


def _build_headers(token: str | None, user_agent: str | None) -> dict[str, str]:
    headers = {"User-Agent": user_agent or default_user_agent()}
    if token:
        headers["Authorization"] = f"Bearer {token}"
    return headers


def _new_transport(
    base_url: str,
    token: str | None,
    user_agent: str | None,
    role_tokens: RoleTokens | None,
    *,
    pace: ClientSettings,
    chance: random.Random,
    **options: Any,
) -> Transport:
    from depot.client.transport import Transport  # This loads aiohttp.

    if token == AWS_STS:
        return Transport(
            base_url,
            _build_headers(None, user_agent),
            pace=pace,
            chance=chance,
            role_tokens=role_tokens or RoleTokens(),
            **options,
        )
    return Transport(
        base_url, _build_headers(token, user_agent), pace=pace, chance=chance, **options
    )


class ChannelFollower(Protocol):
    """An object that checks a depot's responses against signed channel states.

    The implementation is in signed_channels/follower.py.
    """

    async def confirmed(
        self,
        depot: Depot,
        record: RemotePackage | None,
        wanted: Ident,
        *,
        channel: str,
        target: str,
        known: Ident | None,
        wait_s: float,
    ) -> RemotePackage | None:
        """Return the record that the signed state confirms, given the one that the depot sent."""

    async def confirmed_heads(
        self, depot: Depot, heads: list[Ident], origin: str, *, channel: str, target: str
    ) -> list[Ident]:
        """Return each package's newest release, checking the depot's list against the state."""


class Depot:
    """A client for one depot. Use it in `async with` so that its connections are closed."""

    def __init__(
        self,
        url: str,
        *,
        token: str | None = None,
        user_agent: str | None = None,
        proxy: str | None = None,
        pace: ClientSettings | None = None,
        chance: random.Random | None = None,
        sleep: Sleep = asyncio.sleep,
        retrying: RetryCallback = lambda _error, _wait_s: None,
        # The name of the variable or option that supplied the token, for error messages.
        token_from: str = "STEAD_TOKEN",  # noqa: S107
        role_tokens: RoleTokens | None = None,
        plain: bool = False,
        authority: str = "",
        checks_version: bool = False,
    ) -> None:
        """Configure the client without connecting to the depot.

        `token` is an access token, or `aws-sts` to authenticate with this host's AWS role.
        `role_tokens` caches the tokens that this process has obtained through that role. `pace`
        holds the timeouts and retry limits, and `chance` is the source of randomness for retry
        delays. `retrying` is called before each retry. `plain` has no effect and is accepted for
        compatibility. `authority` is the PEM certificate of the only CA to trust for the depot.
        With `checks_version`, the client refuses to change a depot whose Stead is too old.
        """
        self.url = routes.base_url(url)
        # A token from a file or an editor often ends with a newline.
        if token is not None:
            token = decode_text(token, subject=f"the token in {token_from}").strip()
        if token is not None and not (token.isascii() and token.isprintable() and " " not in token):
            raise UsageError(
                f"the token in {token_from}",
                "contains whitespace or invalid characters",
                next="copy the whole token again",
            )
        self.has_token = bool(token)
        # If this is False, the client prefers Habitat's package format whenever the depot has it.
        self.reads_stead = True
        # Hosts set this to check responses against signed channel states.
        self.trust: ChannelFollower | None = None
        check_url(self.url, "the depot's URL")
        if proxy is not None:
            try:
                proxy = parse_depot_proxy(proxy)
            except ProxyError as error:
                raise UsageError("proxy", str(error)) from None
        pace = pace or ClientSettings()
        chance = chance or random.SystemRandom()
        self._make_transport: Callable[[], Transport] = partial(
            _new_transport,
            self.url,
            token,
            user_agent,
            role_tokens,
            proxy=proxy,
            authority=authority,
            pace=pace,
            chance=chance,
            sleep=sleep,
            retrying=retrying,
            token_from=token_from,
            checks_version=checks_version,
        )

    @cached_property
    def _transport(self) -> Transport:
        """The transport, created lazily so that installing from a file loads no HTTP library."""
        transport = self._make_transport()
        transport.connections.open()
        return transport

    async def ask(self, question: DepotRequest) -> DepotResponse:
        """Send a request, retrying it if necessary, and return the response."""
        return await self._transport.ask(question)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        trace: TracebackType | None,
    ) -> None:
        if (transport := vars(self).pop("_transport", None)) is not None:
            await transport.connections.close()

    # --- packages

    async def latest(
        self,
        ident: Ident,
        *,
        channel: str,
        target: str,
        known: Ident | None = None,
        wait_s: float = 0.0,
        checksum: str | None = None,
    ) -> RemotePackage | None:
        """Return the newest release in a channel that matches `ident`, or None.

        A release can have a file in each package format. The record describes the file with the
        given `checksum`, or else the file in Stead's format, or else the one in Habitat's.

        If `wait_s` is set, the depot may hold the request for that many seconds, until the newest
        release differs from `known`. Habitat's Builder responds immediately.

        Raise TrustError if the response describes a different package.
        """
        route, parts = _choose_latest_route(ident, channel)
        subject = f"{ident} in channel {channel}"
        query = {"target": target}
        if checksum:
            query["checksum"] = checksum
        if wait_s:
            query |= {"wait": f"{wait_s:.3f}", "known": str(known or "")}
        response = await self._request_record(route, parts, query, subject)
        record = None if response.status == 404 else responses.package(response.body, subject)
        if record is not None and (not record.ident.satisfies(ident) or record.target != target):
            raise TrustError(
                subject,
                f"the depot returned {record.ident} for {record.target}, which is not the "
                "requested package",
                next="do not install the package; contact the depot operator",
                reason="other_package",
            )
        if self.trust is None:
            return record
        return await self.trust.confirmed(
            self, record, ident, channel=channel, target=target, known=known, wait_s=wait_s
        )

    async def _request_record(
        self, route: routes.Route, parts: dict[str, str], query: dict[str, str], subject: str
    ) -> DepotResponse:
        """Request a package record in the preferred package format, or else in the other one."""
        if not self.reads_stead:
            response = await self.ask(
                DepotRequest(route, parts, subject, query=query, accepted_statuses=(200, 404, 406))
            )
            # Status 406 means that the release exists only in Stead's format.
            if response.status != 406:
                return response
        return await self.ask(
            DepotRequest(
                route,
                parts,
                subject,
                query=query | routes.READS_STEAD,
                accepted_statuses=(200, 404),
            )
        )

    async def package(
        self, ident: Ident, *, target: str, checksum: str | None = None
    ) -> RemotePackage | None:
        """Return the record of a fully qualified release, or None if the depot lacks it.

        See `latest` for the meaning of `checksum`.
        """
        # Every release stays in unstable, so a lookup there covers the whole depot.
        assert ident.is_full, ident
        return await self.latest(ident, channel=UNSTABLE, target=target, checksum=checksum)

    async def download(
        self, ident: Ident, *, target: str, into: Path, progress: Progress = quiet
    ) -> Path:
        """Download a release's artifact into a directory and return its path.

        An interrupted download is resumed. Raise NotFoundError if the release does not exist, and
        TrustError if the depot sends something other than the requested artifact.
        """
        record = await self.package(ident, target=target)
        if record is None:
            raise NotFoundError(
                str(ident),
                f"the depot has no such release for {target}",
                next=f"stead pkg search {ident.name}",
            )
        return await self.download_record(record, into=into, progress=progress)

    async def download_record(
        self, record: RemotePackage, *, into: Path, progress: Progress = quiet
    ) -> Path:
        """Download an artifact like `download`, using a record that was already fetched."""
        artifact, request = _build_download_request(record)
        failure_count = 0

        async def wait(error: UnavailableError, progressed: bool) -> None:
            nonlocal failure_count
            # Only attempts that made no progress count towards the retry limit.
            failure_count = 1 if progressed else failure_count + 1
            await self._transport.wait(error, failure_count)

        def open_body(offset: int) -> AbstractAsyncContextManager[download.Body]:
            return self._transport.open_body(request, artifact, offset)

        limits = self._transport.pace.download_limits
        return await download.download(artifact, into, open_body, wait, progress, caps=limits)

    async def beginning(self, record: RemotePackage, size: int) -> bytes:
        """Return at least the first `size` bytes of an artifact, or all of a shorter one."""
        artifact, request = _build_download_request(record)
        buffer = bytearray()
        async with self._transport.open_body(request, artifact, 0, end=size) as body:
            async for block in body.blocks:
                buffer += block
                if len(buffer) >= size:  # The depot may ignore the Range header.
                    break
        return bytes(buffer)

    async def update(self, record: RemotePackage, since: Ident, into: BinaryIO) -> int:
        """Download the delta from the release `since` and return the number of bytes written.

        Both releases must belong to the same package. Raise NotFoundError if the depot has no such
        delta. The download is not resumable, because depots do not offer large deltas.
        """
        subject = f"update from {since} to {record.ident}"
        # A delta has no file name or checksum. Its content is verified during the installation.
        artifact = download.WantedArtifact(thing=subject, name="", checksum="", size=record.size)
        query = {"target": record.target, "since": f"{since.version}/{since.release}"}
        request = DepotRequest(
            route=routes.UPDATE,
            path_params=_build_path_parts(record.ident),
            subject=subject,
            query=query,
        )
        limits = self._transport.pace.download_limits
        written = 0
        async with self._transport.open_body(request, artifact, 0) as body:
            max_size = record.size or limits.size
            async for block in download.bounded(body, max_size, limits, thing=subject):
                written += into.write(block)
        return written

    async def upload(
        self,
        artifact: Path,
        *,
        channel: str | None = None,
        force: bool = False,
        progress: Progress = quiet,
    ) -> Uploaded:
        """Publish an artifact without its dependencies, and promote it to `channel` if given.

        Raise ConflictError if the depot has the same release with different contents.
        """
        metadata = (await asyncio.to_thread(read_artifact, artifact)).metadata
        digest = await asyncio.to_thread(checksum, artifact)
        return await self.send(
            artifact,
            metadata.ident,
            str(metadata.target),
            digest,
            channel=channel,
            force=force,
            progress=progress,
        )

    async def send(
        self,
        artifact: Path,
        ident: Ident,
        target: str,
        digest: str,
        *,
        channel: str | None = None,
        force: bool = False,
        progress: Progress = quiet,
    ) -> Uploaded:
        """Publish an artifact like `upload`, using metadata that was already read.

        `digest` is the BLAKE2b-256 checksum of the file.
        """
        query = {"checksum": digest, "target": target}
        if force:
            query["forced"] = "true"
        subject = f"upload of {ident}"
        request = DepotRequest(
            route=routes.UPLOAD,
            path_params=_build_path_parts(ident),
            subject=subject,
            query=query,
            accepted_statuses=(200, 201, 409),
        )
        try:
            response = await self._transport.send_file(request, artifact, progress)
        except FormatError as error:
            raise _translate_format_error(error, artifact, subject) from error
        if response.status == 409:
            await self._require_identical_upload(ident, target, digest, response)
        if channel is not None:
            await self.publish_in(ident, channel, target)
        return Uploaded(ident=ident, target=target, checksum=digest, new=response.status != 409)

    async def _require_identical_upload(
        self, ident: Ident, target: str, digest: str, response: DepotResponse
    ) -> None:
        """Handle a 409 response by raising ConflictError unless the depot's file is identical."""
        remote_checksum = response.headers.get(routes.X_CHECKSUM, "").lower()
        if not remote_checksum:
            record = await self.package(ident, target=target)
            remote_checksum = "" if record is None else record.checksum
        if remote_checksum != digest:
            raise ConflictError(
                f"upload of {ident}",
                "the depot already has this release with different content, and releases are "
                "immutable",
                next="rebuild the package to get a new release",
                depot=remote_checksum,
                ours=digest,
            )

    async def evidence(self, ident: Ident, target: str) -> bytes | None:
        """Return a release's attestations without verifying them.

        Return None if the depot has none.
        """
        subject = f"attestation bundle of {ident}"
        request = DepotRequest(
            routes.EVIDENCE,
            _build_path_parts(ident),
            subject,
            query={"target": target},
            accepted_statuses=(200, 404, 405),
            max_response_bytes=ATTESTATIONS_MAX,
        )
        response = await self.ask(request)
        return response.body if response.status == 200 else None

    async def send_evidence(self, ident: Ident, target: str, data: bytes) -> bool:
        """Upload attestations for a published release.

        Return False if the depot does not support attestations, like Habitat's Builder.
        """
        subject = f"attestation bundle of {ident}"
        response = await self.ask(
            DepotRequest(
                routes.EVIDENCE_UPLOAD,
                _build_path_parts(ident),
                subject,
                query={"target": target},
                accepted_statuses=(200, 201, 404, 405),
                body=data,
            )
        )
        return response.status < 400

    async def channels(self, ident: Ident, target: str) -> list[RemoteChannel]:
        """Return the channels that contain a release, or an empty list if it is unknown."""
        assert ident.is_full, ident
        subject = f"channels of {ident}"
        response = await self.ask(
            DepotRequest(
                routes.PACKAGE_CHANNELS, _build_path_parts(ident), subject, query={"target": target}
            )
        )
        return responses.channels(response.body, subject)

    async def is_in_channel(self, ident: Ident, channel: str, target: str) -> bool:
        return any(entry.name == channel for entry in await self.channels(ident, target))

    async def search(self, text: str, *, limit: int | None = None) -> list[Ident]:
        """Search for packages whose origin or name contains the words in `text`.

        Return one ident per package, and at most `limit` in total.
        """
        rows = await self.search_rows(text, limit=limit, distinct=True)
        return [responses.ident(row, "search") for row in rows]

    async def search_rows(self, text: str, *, limit: int | None, distinct: bool) -> list[object]:
        """Return the depot's raw search results.

        There is one row per package if `distinct` is true, and one per release otherwise.
        """
        subject = f"search for {text[:80]!r}"
        results: list[object] = []
        if not text.strip().strip("."):
            raise UsageError(subject, "the search term is empty", next="stead pkg search redis")
        if len(text) > SEARCH_TEXT_MAX or not text.isprintable():
            raise UsageError(
                subject,
                "the search term is too long or contains invalid characters",
                next="stead pkg search redis",
            )
        async for rows in self._iter_pages(
            routes.SEARCH, {"query": text}, {"distinct": str(distinct).lower()}, subject
        ):
            results.extend(rows)
            if limit is not None and len(results) >= limit:
                return results[:limit]
        return results

    async def names(self, origin: str) -> list[str]:
        """Return an origin's packages as `origin/name`, for use in spelling suggestions.

        Stop after about NAMES_ASKED_MAX names. An error ends the listing silently.
        """
        package_names: list[str] = []
        subject = f"packages of origin {origin}"
        with suppress(SteadError):
            async for rows in self._iter_pages(
                routes.LIST_ORIGIN, {"origin": origin}, {"distinct": "true"}, subject
            ):
                package_names.extend(str(responses.ident(row, subject).family) for row in rows)
                if len(package_names) >= NAMES_ASKED_MAX:
                    break
        return package_names

    async def channels_with(self, ident: Ident, *, target: str) -> list[tuple[str, RemotePackage]]:
        """Return the origin's channels that contain `ident`, each with its newest match."""
        channel_names = (await self.channel_names(ident.origin))[:CHANNELS_ASKED_MAX]
        newest_records = await asyncio.gather(
            *(self.latest(ident, channel=name, target=target) for name in channel_names)
        )
        return [
            (name, record)
            for name, record in zip(channel_names, newest_records, strict=True)
            if record is not None
        ]

    # --- channels

    async def channel_names(self, origin: str) -> list[str]:
        subject = f"channels of origin {origin}"
        response = await self.ask(
            DepotRequest(
                routes.CHANNEL_LIST, {"origin": origin}, subject, accepted_statuses=(200, 404)
            )
        )
        if response.status == 404:  # A real depot returns an empty list even for an unknown origin.
            raise self._build_no_depot_error(subject)
        return [
            channel.name
            for channel in responses.channels(response.body, subject)
            if CHANNEL_NAME_PATTERN.fullmatch(channel.name)
        ]

    async def create_channel(self, origin: str, channel: str) -> bool:
        """Create a channel. Return False if it already exists."""
        parts = {"origin": origin, "channel": _check_channel_name(channel)}
        response = await self.ask(
            DepotRequest(
                routes.CHANNEL_CREATE,
                parts,
                f"channel {channel} of {origin}",
                accepted_statuses=(200, 201, 409),
            )
        )
        return response.status != 409

    async def channel_state(self, origin: str, channel: str) -> bytes | None:
        """Return a channel's signed state without verifying it, or None if there is none."""
        parts = {"origin": origin, "channel": _check_channel_name(channel)}
        subject = f"state of channel {channel} of {origin}"
        response = await self.ask(
            DepotRequest(
                routes.CHANNEL_STATE,
                parts,
                subject,
                accepted_statuses=(200, 404),
                max_response_bytes=CHANNEL_STATE_MAX,
            )
        )
        return None if response.status == 404 else response.body

    async def send_channel_state(self, origin: str, channel: str, data: bytes) -> bool:
        """Upload a signed channel state. Return False if another client uploaded one first."""
        parts = {"origin": origin, "channel": _check_channel_name(channel)}
        subject = f"state of channel {channel} of {origin}"
        response = await self.ask(
            DepotRequest(
                routes.CHANNEL_SIGN, parts, subject, accepted_statuses=(200, 201, 409), body=data
            )
        )
        return response.status != 409

    async def releases(self, origin: str, channel: str) -> dict[str, frozenset[Ident]]:
        """Return the releases in a channel that are available to hosts, grouped by target."""
        return (await self.content(origin, channel)).releases

    async def content(self, origin: str, channel: str) -> ChannelContent:
        """Return the available releases in a channel, along with which of them are private."""
        subject = f"channel {channel} of {origin}"
        by_target: dict[str, set[Ident]] = {}
        private: set[Ident] = set()
        async for rows in self._iter_pages(
            routes.CHANNEL_PKGS,
            {"origin": _check_origin_name(origin), "channel": _check_channel_name(channel)},
            {},
            subject,
        ):
            for row in rows:
                ident = responses.ident(row, subject, full=True)
                if responses.is_marked(row, "yanked"):
                    continue
                if responses.is_marked(row, "private"):
                    private.add(ident)
                # The row lists all targets of the release, even those that the channel lacks.
                targets = responses.platforms(row, subject)
                for target in targets:
                    if len(targets) == 1 or await self.is_in_channel(ident, channel, target):
                        by_target.setdefault(target, set()).add(ident)
        return ChannelContent(
            releases={target: frozenset(idents) for target, idents in by_target.items()},
            private=frozenset(private),
        )

    async def heads(self, origin: str, *, channel: str, target: str) -> list[Ident]:
        """Return the newest release of each package in a channel, sorted by name."""
        parts = {"origin": _check_origin_name(origin), "channel": _check_channel_name(channel)}
        subject = f"channel {channel} of {origin}"
        response = await self.ask(
            DepotRequest(routes.CHANNEL_HEADS, parts, subject, query={"target": target})
        )
        idents = responses.heads(response.body, subject)
        if self.trust is None or channel == UNSTABLE:
            return idents
        return await self.trust.confirmed_heads(
            self, idents, origin, channel=channel, target=target
        )

    async def publish_in(self, ident: Ident, channel: str, target: str) -> None:
        """Promote a release, creating the channel if necessary.

        Do nothing for unstable, which already contains every release.
        """
        if channel != UNSTABLE:
            await self.create_channel(ident.origin, channel)
            await self.promote(ident, channel, target)

    async def promote(
        self, ident: Ident, channel: str, target: str, *, all_targets: bool = False
    ) -> None:
        """Add a release to a channel, unless the channel already contains it.

        With `all_targets`, the depot changes the release's other targets in the same step.
        Habitat's Builder ignores that parameter.

        Raise NotFoundError if the channel or the release does not exist.
        """
        parts = _build_path_parts(ident) | {"channel": _check_channel_name(channel)}
        await self.ask(
            DepotRequest(
                routes.PROMOTE,
                parts,
                f"promotion of {ident} to {channel}",
                query={"target": target} | ({"all_targets": "true"} if all_targets else {}),
            )
        )

    async def demote(
        self, ident: Ident, channel: str, target: str, *, all_targets: bool = False
    ) -> None:
        """Remove a release from a channel. See `promote` for `all_targets`.

        Raise DeniedError if the channel is unstable, and FormatError if it does not contain the
        release.
        """
        parts = _build_path_parts(ident) | {"channel": _check_channel_name(channel)}
        await self.ask(
            DepotRequest(
                routes.DEMOTE,
                parts,
                f"demotion of {ident} from {channel}",
                query={"target": target} | ({"all_targets": "true"} if all_targets else {}),
            )
        )

    # --- origins and keys

    async def create_origin(self, name: str) -> None:
        """Create an origin, or raise ConflictError if it already exists.

        The request is not retried after a lost response, because the retry would conflict with the
        first attempt.
        """
        body = json.dumps({"name": _check_origin_name(name)}).encode()
        await self.ask(
            DepotRequest(
                routes.ORIGIN_CREATE,
                {},
                f"origin {name}",
                accepted_statuses=(200, 201),
                body=body,
                repeatable=False,
            )
        )

    async def origin(self, name: str) -> RemoteOrigin:
        """Return an origin's details, or raise NotFoundError if it does not exist."""
        response = await self.ask(
            DepotRequest(routes.ORIGIN_SHOW, {"origin": _check_origin_name(name)}, f"origin {name}")
        )
        record = responses.origin(response.body, f"origin {name}")
        if record.name != name:
            raise TrustError(
                f"origin {name}",
                f"the depot returned a different origin, {record.name!r}",
                next="contact the depot operator",
            )
        return record

    async def public_keys(self, origin: str) -> list[KeyName]:
        """Return the names of an origin's public signing keys, newest first."""
        subject = f"keys of origin {origin}"
        response = await self.ask(
            DepotRequest(routes.KEY_LIST, {"origin": _check_origin_name(origin)}, subject)
        )
        return [
            KeyName(origin, revision) for revision in responses.revisions(response.body, subject)
        ]

    async def public_key(self, key: KeyName) -> str:
        """Return the unverified text of a public key, or raise NotFoundError."""
        subject = f"public key {key}"
        parts = {"origin": _check_origin_name(key.name), "revision": key.revision}
        response = await self.ask(
            DepotRequest(routes.KEY_DOWNLOAD, parts, subject, max_response_bytes=DEPOT_KEY_MAX)
        )
        return decode_text(response.body, subject=subject)

    async def upload_public_key(self, text: str) -> bool:
        """Publish a public signing key. Return False if the depot already has it.

        Raise ConflictError if the depot has a different key with the same name.
        """
        key = parse_key(text)
        if not isinstance(key, PublicSigningKey):
            raise UsageError(
                "key upload",
                "the input is not a public signing key",
                next="stead origin key export ORIGIN",
            )
        parts = {"origin": _check_origin_name(key.key.name), "revision": key.key.revision}
        subject = f"public key {key.key}"
        response = await self.ask(
            DepotRequest(
                routes.KEY_UPLOAD,
                parts,
                subject,
                accepted_statuses=(200, 201, 409),
                body=key.text().encode(),
            )
        )
        if response.status != 409:
            return True
        remote_key = parse_key(await self.public_key(key.key))
        if not isinstance(remote_key, PublicSigningKey) or remote_key.raw != key.raw:
            raise ConflictError(
                subject,
                "the depot already has a different key with this name",
                next="run stead origin key generate ORIGIN, then upload the new key",
            )
        return False

    # --- requests

    def _build_no_depot_error(self, subject: str) -> FormatError:
        """Build the error for a 404 response on a path that every depot serves."""
        return responses.not_a_depot(subject, f"there is no depot at {self.url}")

    async def _iter_pages(
        self, route: routes.Route, parts: Mapping[str, str], query: Mapping[str, str], subject: str
    ) -> AsyncIterator[tuple[object, ...]]:
        """Yield the rows of each page of a listing.

        Raise FormatError if the pagination does not advance.
        """
        start = 0
        for _ in range(DEPOT_PAGES_MAX):
            response = await self.ask(
                DepotRequest(
                    route,
                    parts,
                    subject,
                    query={**query, "range": str(start)},
                    accepted_statuses=(200, 206, 404),
                )
            )
            if response.status == 404:
                raise self._build_no_depot_error(subject)
            page = responses.page(response.body, subject)
            yield page.rows
            if page.next_start is None:
                return
            if page.next_start <= start:
                raise FormatError(subject, "the depot's pagination does not advance")
            start = page.next_start
        raise LimitError(
            subject,
            f"has more than {DEPOT_PAGES_MAX} pages",
            next="use a more specific search term",
        )


def _choose_latest_route(ident: Ident, channel: str) -> tuple[routes.Route, dict[str, str]]:
    """Return the route and its path parts for looking up a partial or full ident in a channel."""
    parts = {"origin": ident.origin, "channel": _check_channel_name(channel), "name": ident.name}
    if ident.release is not None:
        parts |= {"version": str(ident.version), "release": ident.release}
        return routes.CHANNEL_PACKAGE, parts
    if ident.version is not None:
        return routes.CHANNEL_LATEST_OF_VERSION, parts | {"version": ident.version}
    return routes.CHANNEL_LATEST, parts


def _translate_format_error(error: FormatError, artifact: Path, subject: str) -> FormatError:
    """Translate a depot's rejection of Stead's package format into UnreadFormatError.

    Return any other error unchanged.
    """
    is_habitat_refusal = (
        error.error_code == ErrorCode.REJECTED_WITHOUT_REASON and error.data.get("status") == 422
    )
    if is_habitat_refusal and format_of(artifact) is PackageFormat.STEAD:
        return UnreadFormatError(subject, artifact)
    return error


def _build_download_request(record: RemotePackage) -> tuple[download.WantedArtifact, DepotRequest]:
    ident = record.ident
    subject = f"download of {ident}"
    artifact = download.WantedArtifact(
        thing=subject,
        name=ident.archive_name(record.target),
        checksum=record.checksum,
        size=record.size,
    )
    query = {"target": record.target, "checksum": record.checksum}
    return artifact, DepotRequest(
        route=routes.DOWNLOAD, path_params=_build_path_parts(ident), subject=subject, query=query
    )


def _build_path_parts(ident: Ident) -> dict[str, str]:
    assert ident.is_full, ident
    return {
        "origin": ident.origin,
        "name": ident.name,
        "version": str(ident.version),
        "release": str(ident.release),
    }


def _check_channel_name(name: str) -> str:
    if not CHANNEL_NAME_PATTERN.fullmatch(name):
        raise UsageError(
            f"channel {name!r}",
            "is not a valid channel name",
            next="use letters, digits, `.`, `_` and `-`, for example stable",
        )
    return name


def _check_origin_name(name: str) -> str:
    if not ORIGIN.fullmatch(name):
        raise UsageError(
            f"origin {name!r}",
            "is not a valid origin name",
            next="use lowercase letters, digits, `_` and `-`, for example acme",
        )
    return name
