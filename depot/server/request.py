"""Validated access to the parameters, body and token of an HTTP request.

An invalid query parameter results in 400, an unknown target in 422, and an invalid name in 404. The
target is taken from the query string, then from the User-Agent header, and defaults to
x86_64-linux.

The package format is selected in the query string, because every cache respects that. Habitat's
client gets Habitat's format.
"""

from __future__ import annotations

import asyncio
import dataclasses
import json
import re
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager, nullcontext
from typing import Any, Final, Protocol
from urllib.parse import parse_qsl

from aiohttp import web
from aiohttp.http_exceptions import HttpProcessingError
from msgspec import Struct
from msgspec.structs import replace

from depot import routes
from depot.server import access
from depot.server.access import Role, Scope, StoredToken, Verb
from depot.server.database import permissions
from depot.server.database.catalog import PUBLIC, Package
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.openid.provider import OpenIdProvider
from depot.server.publish import UploadReceiver
from depot.server.store import Store
from hart.artifact import BLOCK_FORMAT, FORMAT
from hart.ident import Ident
from hart.target import Target
from steadlib import limits
from steadlib.errors import FormatError, LimitError, NotFoundError, UnavailableError, UsageError
from steadlib.limits import KIB

# The number of bytes buffered before they are passed to a worker thread. Each handoff costs about
# as much as writing 100 KiB.
UPLOAD_BATCH_BYTES: Final = 512 * KIB
UNSUPPORTED_FORMAT_ADVICE: Final = (
    "upgrade Stead on this host, or also publish the package in Habitat's format from the machine "
    "that built it: stead pkg convert FILE DIR --format habitat, then stead pkg upload DIR/FILE"
)


LARGE_BODY_SEMAPHORE: Final = web.AppKey("large_texts", asyncio.Semaphore)
_TARGETS: Final = frozenset(Target)
# A path on this server, such as `/pkgs/acme?page=2`. It may contain any printable ASCII character
# except spaces and backslashes, and must not start with `//`, which names another host.
_LOCAL_PATH: Final = re.compile(r"/(?![/\\])[\x21-\x5b\x5d-\x7e]*")


class UpstreamQuery(Struct, frozen=True, kw_only=True):
    """The origin or package that a client requested, to be looked up upstream.

    `ident` is None if the request concerns only the origin. The client will wait up to `wait_s`
    seconds for a release other than `known_ident`.
    """

    origin: str
    ident: Ident | None
    channel: str
    target: Target
    accepts_stead_format: bool
    known_ident: str = ""
    wait_s: float = 0.0


class UpstreamPort(Protocol):
    """The interface for mirroring an upstream depot, implemented in upstream.py."""

    async def sync(self, query: UpstreamQuery) -> bool: ...

    async def has_origin(self, origin: str) -> bool: ...


class DepotServer(Struct, frozen=True, kw_only=True):
    """The state shared by all requests. The URL `prefix` begins with a slash."""

    store: Store
    publisher: UploadReceiver
    prefix: str = routes.DEFAULT_PREFIX
    openid: OpenIdProvider | None = None  # The identity provider through which users can sign in.
    upstream: UpstreamPort | None = None  # Another depot from which packages are fetched on demand.
    # Whether the object store or nginx sends packages (see delivery/direct_downloads.py).
    direct_downloads: bool = False
    is_private: bool = False  # Whether it refuses anonymous requests, except for its health.


class RequestContext(Struct, frozen=True):
    """An HTTP request together with its depot and its validated token.

    `token` is None for anonymous requests. Requests with an invalid token are rejected earlier.
    """

    request: web.Request
    depot: DepotServer
    token: StoredToken | None
    # Whether the long-poll wait has already taken place at the upstream depot.
    has_waited_upstream: bool = False

    def path_parameter(self, name: str) -> str:
        """Return a URL path parameter, decoded but not validated."""
        return self.request.match_info[name]

    def ident(self) -> Ident:
        """Return the ident in the URL path, or raise NotFoundError if it is invalid."""
        info = self.request.match_info
        try:
            return Ident(info["origin"], info["name"], info.get("version"), info.get("release"))
        except FormatError as error:
            raise NotFoundError(error.thing, error.cause) from error

    def explicit_target(self) -> Target | None:
        """Return the `target` parameter or None. Raise FormatError (422) if it is unknown."""
        text = self.request.query.get("target")
        if text is None:
            return None
        try:
            return Target.parse(text)
        except FormatError as error:
            raise FormatError(
                error.thing,
                error.cause,
                next=error.next,
                text=f"{text[:64]!a} is not a valid target",
            ) from error

    def target(self) -> Target:
        """Return the target from the query string or User-Agent, or the default target."""
        if (requested := self.explicit_target()) is not None:
            return requested
        agent_target = routes.target_of_user_agent(self.request.headers.get("User-Agent", ""))
        return Target(agent_target if agent_target in _TARGETS else routes.DEFAULT_TARGET)

    def vary_headers(self) -> dict[str, str]:
        """Return a Vary header if the target depends on the User-Agent."""
        return {} if "target" in self.request.query else {"Vary": "User-Agent"}

    def range_offset(self) -> int:
        """Return the offset of the first row to list, from the `range` parameter.

        Raise UsageError (400) if it is not a number.
        """
        text = self.request.query.get("range", "0")
        if not re.fullmatch(r"-?[0-9]{1,15}", text, re.ASCII):
            raise UsageError("query parameter `range`", "is not a number")
        return int(text)

    def wait_s(self) -> float:
        """Return the `wait` parameter in seconds, capped at CHANNEL_WAIT_MAX_S.

        Raise UsageError (400) if it is not a number.
        """
        text = "0" if self.has_waited_upstream else self.request.query.get("wait", "0")
        if not re.fullmatch(r"[0-9]{1,9}(\.[0-9]{1,9})?", text, re.ASCII):
            raise UsageError("query parameter `wait`", "is not a number of seconds")
        return min(float(text), limits.CHANNEL_WAIT_MAX_S)

    def query_flag(self, name: str) -> bool:
        """Return a boolean query parameter, or raise UsageError (400) if it is invalid."""
        text = self.request.query.get(name, "false").lower()
        if text not in ("true", "false", "1", "0", ""):
            raise UsageError(f"query parameter `{name}`", "is neither true nor false")
        return text in ("true", "1", "")  # A parameter without a value, as in `?exact`, is true.

    async def read[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a query that finds only the packages that this request may see."""
        return await self.depot.store.read(lambda reader: query(self._restrict_reader(reader)))

    async def read_inline[T](self, query: Callable[[SqliteReader], T]) -> T:
        """Run a small index lookup like `read`, but without a worker thread."""
        return await self.depot.store.read_inline(
            lambda reader: query(self._restrict_reader(reader))
        )

    async def write[T](self, change: Callable[[SqliteWriter], T], token: StoredToken) -> T:
        """Run a write transaction after confirming that the token is still authorized."""

        def recheck_and_change(writer: SqliteWriter) -> T:
            permissions.recheck_grants(writer.reader, token)
            return change(writer)

        return await self.depot.store.write(recheck_and_change, by=token.account)

    def require_published(self, package: Package | None) -> Package:
        """Return `package`, or raise a NotFoundError for this request if it is None."""
        if package is None:
            channel = self.request.match_info.get("channel")
            if self.request.method == "GET" and channel is not None:
                cause = f"is not in channel {channel}"
            else:
                cause = "is not published in this depot"
            raise NotFoundError(f"{self.ident()} for {self.target()}", cause)
        return package

    def select_file(self, candidate: Package | None) -> Package:
        """Return the package with the checksum, size and key of the file to send to this client.

        The `checksum` query parameter selects a specific file. Otherwise, Stead's format is
        preferred if the client supports it, and Habitat's format is the fallback.

        Raise NotFoundError if the package or file does not exist, and FormatError (406) if the
        client supports none of the published formats.
        """
        package = self.require_published(candidate)
        checksum = self.request.query.get("checksum")
        if checksum is not None:
            file = package.find_file(checksum)
            if file is None:
                raise NotFoundError(
                    str(package.ident), f"has no file with the checksum {checksum[:64]!a}"
                )
        elif self.accepts_stead_format and package.stead_file is not None:
            file = package.stead_file
        else:
            file = package.get_file(FORMAT)
        if file is None:
            cause = (
                "is published only in Stead's package format, which this client does not support: "
                f"{UNSUPPORTED_FORMAT_ADVICE}"
            )
            raise FormatError(
                str(package.ident), cause, text=f"{package.ident} {cause}", status=406
            )
        if file.checksum == package.artifact.checksum:
            return package
        return replace(
            package,
            artifact=dataclasses.replace(
                package.artifact, checksum=file.checksum, size=file.size, key_name=file.key_name
            ),
        )

    def cache_control(self, package: Package) -> str:
        """Return the Cache-Control header for a package download.

        Published files are immutable, so public downloads can usually be cached. The exception is a
        client that prefers Stead's format when that file is not published yet, because the same URL
        may serve it later.
        """
        if package.visibility != PUBLIC:
            return routes.NO_CACHE
        is_immutable = (
            package.stead_file is not None
            or not self.accepts_stead_format
            or "checksum" in self.request.query
        )
        return routes.CACHE_YEAR if is_immutable else routes.NO_CACHE

    def _restrict_reader(self, reader: SqliteReader) -> SqliteReader:
        if self.token is None:
            return reader.restrict_to_account(None)
        return reader.restrict_to_account(
            self.token.account_id, self.token.readable_private_origins
        )

    @property
    def accepts_stead_format(self) -> bool:
        return BLOCK_FORMAT in self.request.query.getall("format", ())

    @property
    def is_hab_client(self) -> bool:
        """Whether the request comes from Habitat's `hab` client."""
        return self.request.headers.get("User-Agent", "").startswith("hab/")

    async def authorize(
        self, required_scope: Scope, *, deny_with_401: bool = False, at_least: Role | None = None
    ) -> StoredToken:
        """Return the request's token if it has the required permission.

        `at_least` is the minimum role, and `deny_with_401` reports a missing permission as 401
        instead of 403. Raise DeniedError as described in `access.check_permission`, or
        NotFoundError if the origin does not exist.
        """
        token = self.token
        # `hab` reports every 401 as an invalid token, but shows the reason for a 403.
        deny_with_401 = deny_with_401 and not self.is_hab_client
        return await self.read(
            lambda reader: permissions.authorize(
                reader, token, required_scope, deny_with_401=deny_with_401, minimum_role=at_least
            )
        )

    def require_token(self) -> StoredToken:
        """Return the token regardless of its scopes, or raise DeniedError (401) if absent.

        Use this for operations that concern only the token itself.
        """
        if self.token is None:
            raise access.build_missing_token_error(Scope(Verb.READ))
        return self.token

    async def read_small_body(self, limit: int) -> bytes:
        """Read a small request body, raising LimitError if it exceeds `limit` bytes.

        An excessive Content-Length is rejected before any data is read.
        """
        if (self.request.content_length or 0) > limit:
            raise LimitError("this request", f"is larger than {limit} bytes")
        body = bytearray()
        async for block in self.stream_body():
            body += block
            if len(body) > limit:
                raise LimitError("this request", f"is larger than {limit} bytes")
        return bytes(body)

    @asynccontextmanager
    async def read_large_body(self, limit: int) -> AsyncIterator[bytes]:
        """Read a body like `read_small_body`, but limit how many large bodies are in memory.

        A body is large if it exceeds 1 MiB or its length is unknown. It counts toward the limit
        until the context exits.
        """
        length = self.request.content_length
        is_large = length is None or length > limits.MIB
        guard = self.request.app[LARGE_BODY_SEMAPHORE] if is_large else nullcontext()
        async with guard:
            yield await self.read_small_body(limit)

    async def json(self) -> dict[str, Any]:
        """Parse a small request body as a JSON object, or raise UsageError (400)."""
        try:
            value = json.loads(await self.read_small_body(limits.REQUEST_TEXT_MAX))
            # Reject lone surrogates such as `\ud800`. JSON allows them, but the catalog and
            # responses cannot encode them.
            json.dumps(value, ensure_ascii=False).encode()
        except ValueError, RecursionError:
            raise UsageError("this request", "is not JSON") from None
        if not isinstance(value, dict):
            raise UsageError("this request", "is not a JSON object")
        return value

    async def form(self) -> dict[str, str]:
        """Parse the body as a URL-encoded form, keeping empty fields."""
        text = (await self.read_small_body(limits.REQUEST_TEXT_MAX)).decode(errors="replace")
        return dict(parse_qsl(text, keep_blank_values=True))

    def safe_redirect_path(self, location: str | None) -> str:
        """Return `location` if it is a safe local redirect target, or else the home page's path."""
        if location is not None and _LOCAL_PATH.fullmatch(location):
            return location
        page_prefix = self.depot.prefix.rpartition("/")[0]
        return f"{page_prefix}/"

    async def stream_body(self) -> AsyncIterator[bytes]:
        """Yield the request body in blocks of about 512 KiB.

        Raise UsageError (400) if the body is incomplete, and UnavailableError (408) if it arrives
        too slowly.
        """
        await _send_continue(self.request)
        clock = asyncio.get_running_loop().time
        started = clock()
        received = 0
        batch = bytearray()
        try:
            while True:
                async with asyncio.timeout(limits.UPLOAD_READ_TIMEOUT_S):
                    block = await self.request.content.readany()
                received += len(block)
                if block:
                    check_transfer_rate(received, clock() - started)
                batch += block
                if len(batch) >= UPLOAD_BATCH_BYTES or not block:
                    if batch:
                        yield bytes(batch)
                    batch.clear()
                if not block and self.request.content.at_eof():
                    return
        except TimeoutError:
            cause = f"sent no data for {limits.UPLOAD_READ_TIMEOUT_S:.0f} seconds"
            raise UnavailableError("this request", cause, status=408) from None
        except (web.RequestPayloadError, HttpProcessingError, OSError) as error:
            raise UsageError("this request", "has an incomplete body") from error


def check_transfer_rate(received: int, elapsed_s: float) -> None:
    """Raise UnavailableError (408) if the average rate is too low after a grace period."""
    if received < limits.UPLOAD_RATE_MIN * (elapsed_s - limits.UPLOAD_GRACE_S):
        raise UnavailableError(
            "this request", f"is slower than {limits.UPLOAD_RATE_MIN} bytes per second", status=408
        )


async def _send_continue(request: web.Request) -> None:
    """Send `100 Continue` if the client expects it (RFC 9110, section 10.1.1).

    This is deferred until the body is read, so the client never sends a rejected upload.
    """
    if request.headers.get("Expect", "").lower() == "100-continue" and request.version >= (1, 1):
        await request.writer.write(b"HTTP/1.1 100 Continue\r\n\r\n")
        # aiohttp treats any output as the start of the final response, so reset its counter.
        request.writer.output_size = 0
