"""Send the depot client's HTTP requests, with timeouts and retries.

- Every phase of a request has a timeout, and every response has a size limit.
- Compressed responses are rejected.
- Proxy settings and passwords in the environment are ignored, except for STEAD_PROXY.
- Network errors are retried (see retry.py), but requests that the depot rejects are not.
- The only redirect that the client follows is from a download to the depot's object store. If the
  object store fails, the client downloads from the depot itself.

The individual requests are defined in api.py.
"""

from __future__ import annotations

import asyncio
import json
import os
import random
from collections.abc import AsyncIterator, Awaitable, Callable, Mapping
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from dataclasses import KW_ONLY, dataclass, field, replace
from email.utils import formatdate
from pathlib import Path
from typing import Final
from urllib.parse import urlencode

import aiohttp
import yarl

from depot import routes
from depot.client import download, responses
from depot.client.advice import read_error_code
from depot.client.connector import Blocks, Connections, translate_errors
from depot.client.requests import (
    ACCEPT_HEADER,
    ClientSettings,
    DepotRequest,
    DepotResponse,
    RetryCallback,
    Sleep,
)
from depot.client.role_token import RoleTokens
from steadlib.backoff import parse_retry_after
from steadlib.cli.console import Progress
from steadlib.errors import FormatError, LimitError, SteadError, TrustError, UnavailableError
from steadlib.files import translate_os_errors
from steadlib.limits import COPY_CHUNK_SIZE, DEPOT_RESPONSE_MAX
from steadlib.recovery import Recovery, classify_error
from steadlib.version_check import require_supported_version

# How long to bypass the object store after it fails, since each attempt to reach it can take
# DEPOT_CONNECT_S.
DEPOT_STORE_AGAIN_S: Final = 600.0
# The timeout for the first byte of a download, as a multiple of `ClientSettings.request_s`. With
# the default settings, this comes to 300 seconds. It is long because Habitat's Builder loads the
# whole artifact from its store before it responds.
FIRST_BYTE = 2.5


@dataclass(slots=True, repr=False)  # A generated repr would expose the token in the headers.
class Transport:
    """An HTTP client with a fixed base URL and default headers.

    The names of the public methods and their parameters are part of Stead's Python API. In these
    methods, `question` is the request to send.
    """

    base: str  # The depot's URL, including the API prefix.
    headers: Mapping[str, str]
    _: KW_ONLY
    proxy: str | None
    pace: ClientSettings  # The timeouts and the retry policy.
    chance: random.Random  # The source of jitter for retry delays.
    sleep: Sleep
    retrying: RetryCallback  # This is called with the error and the delay before each retry.
    # The name of the variable or option that supplied the token, for error messages.
    token_from: str = "STEAD_TOKEN"  # noqa: S105
    # The source of AWS role tokens, which are used instead of a token in `headers`.
    role_tokens: RoleTokens | None = None
    authority: str = ""  # The PEM certificate of the depot's CA, if it is a private one.
    checks_version: bool = False  # Whether the depot's version has yet to be checked.
    _role_token: str = field(default="", init=False)
    connections: Connections = field(init=False)
    # The event loop time until which the depot's object store is bypassed.
    store_from: float = field(default=0.0, init=False)

    def __post_init__(self) -> None:
        connect_s = self.pace.connect_s
        read_s = self.pace.read_s
        timeout = aiohttp.ClientTimeout(
            total=self.pace.request_s, connect=connect_s, sock_connect=connect_s, sock_read=read_s
        )
        self.connections = Connections(
            {**self.headers, "Accept-Encoding": "identity", "Accept": ACCEPT_HEADER},
            self.proxy,
            timeout,
            self.authority,
        )

    async def ask(self, question: DepotRequest) -> DepotResponse:
        """Send a request, retrying after transient errors, and return the response."""

        async def attempt() -> DepotResponse:
            return await self._read_response(
                question, self._build_request(question, data=question.body)
            )

        await self._prepare(question)
        return await self._run_with_retries(attempt, repeatable=question.repeatable)

    async def send_file(
        self, question: DepotRequest, path: Path, progress: Progress
    ) -> DepotResponse:
        """Stream a file as the request body, using constant memory and retrying if needed."""

        async def attempt() -> DepotResponse:
            timeout = aiohttp.ClientTimeout(
                total=None,
                connect=self.pace.connect_s,
                sock_connect=self.pace.connect_s,
                sock_read=self.pace.upload_s,
            )
            clock = asyncio.get_running_loop().time
            with (
                translate_errors(self.base, question.subject),
                translate_os_errors(path),
                path.open("rb") as file,
            ):
                size = os.fstat(file.fileno()).st_size
                async with asyncio.timeout(self.pace.upload_s) as deadline:

                    async def blocks() -> AsyncIterator[bytes]:
                        sent = 0
                        while block := file.read(COPY_CHUNK_SIZE):
                            yield block
                            sent += len(block)
                            progress(sent, size)
                            # The timeout applies to each stall, not to the whole upload.
                            deadline.reschedule(clock() + self.pace.upload_s)

                    headers = {"Content-Length": str(size), "Content-Type": routes.OCTET_STREAM}
                    return await self._read_response(
                        question,
                        self._build_request(
                            question, data=blocks(), headers=headers, timeout=timeout
                        ),
                    )

        await self._prepare(question)
        return await self._run_with_retries(attempt, repeatable=True)

    @asynccontextmanager
    async def open_body(
        self,
        question: DepotRequest,
        wanted: download.WantedArtifact,
        offset: int,
        *,
        end: int | None = None,
    ) -> AsyncIterator[download.Body]:
        """Open a download of the artifact `wanted` at `offset`, optionally stopping before `end`.

        This makes a single attempt, and download.py handles retries. It allows a long wait for the
        first byte, because the depot has just described the package and is known to be up.
        """
        await self._prepare(question)
        headers = {"Accept": routes.OCTET_STREAM}
        if offset:  # If-Range makes the depot send the whole file if the file has changed.
            headers |= {"Range": f"bytes={offset}-", "If-Range": routes.etag(wanted.checksum)}
        if end is not None:
            headers |= {"Range": f"bytes={offset}-{end - 1}"}
        now = asyncio.get_running_loop().time()
        allow_redirect = (
            question.route is routes.DOWNLOAD and end is None and now >= self.store_from
        )
        subject = question.subject
        with translate_errors(self.base, subject):
            async with AsyncExitStack() as stack:
                response, body_source_url = await self._start_download(
                    question, headers, stack, allow_redirect=allow_redirect
                )
                if response.status == 416 and offset:
                    raise UnavailableError(
                        subject,
                        "the depot's file is shorter than the partial download",
                        restart=True,  # The next attempt must start at offset 0.
                    )
                accepted_statuses = (200, 206) if offset or end else (200,)
                await self._check_response(response, question, accepted_statuses)
                _check_name(response, wanted)
                start = _parse_range_start(response, subject) if response.status == 206 else 0
                try:
                    with translate_errors(body_source_url, subject):
                        yield download.Body(
                            offset=start,
                            length=response.content_length,
                            blocks=Blocks(response.content, self.pace.read_s),
                        )
                except UnavailableError:
                    if body_source_url != self.base:
                        self._bypass_object_store()
                    raise

    async def _start_download(
        self,
        depot_request: DepotRequest,
        headers: Mapping[str, str],
        stack: AsyncExitStack,
        *,
        allow_redirect: bool,
    ) -> tuple[aiohttp.ClientResponse, str]:
        """Request a download, and return the response and the URL of the server that sent it.

        That server is the object store if the depot redirects there, unless the store fails.
        """

        async def request_from_depot(request: DepotRequest) -> aiohttp.ClientResponse:
            pending = self._build_request(request, headers=headers, timeout=self._body_timeout)
            return await self._wait_for_headers(depot_request, pending, stack)

        if not allow_redirect:
            return await request_from_depot(depot_request), self.base
        response = await request_from_depot(
            replace(depot_request, query={**depot_request.query, **routes.REDIRECT})
        )
        if response.status != 307:
            return response, self.base
        store_response = await self._fetch_from_object_store(
            response.headers.get("Location", ""), headers.get("Range"), stack
        )
        if store_response is not None:
            return store_response, str(store_response.url.origin())
        self._bypass_object_store()
        return await request_from_depot(depot_request), self.base

    def _bypass_object_store(self) -> None:
        """Download from the depot itself for a while, because its object store has failed."""
        self.store_from = asyncio.get_running_loop().time() + DEPOT_STORE_AGAIN_S

    async def _fetch_from_object_store(
        self, location: str, byte_range: str | None, stack: AsyncExitStack
    ) -> aiohttp.ClientResponse | None:
        """Request a package from the object store and return the response, or None on failure."""
        if (url := store_url(self.base, location)) is None:
            return None
        headers = {"Accept": routes.OCTET_STREAM}
        if byte_range:
            headers["Range"] = byte_range
        try:
            async with asyncio.timeout(self.pace.read_s):
                request = self.connections.request_external(
                    url, headers=headers, timeout=self._body_timeout
                )
                response = await stack.enter_async_context(request)
        except TimeoutError, aiohttp.ClientError:
            return None
        is_uncompressed = response.headers.get("Content-Encoding", "identity").lower() == "identity"
        accepted_statuses = (200, 206) if byte_range else (200,)
        if is_uncompressed and response.status in accepted_statuses:
            return response
        return None

    @property
    def _body_timeout(self) -> aiohttp.ClientTimeout:
        """A timeout that covers only connecting, since a download has no overall time limit."""
        return aiohttp.ClientTimeout(
            total=None, connect=self.pace.connect_s, sock_connect=self.pace.connect_s
        )

    async def _wait_for_headers(
        self,
        depot_request: DepotRequest,
        request: aiohttp.client._RequestContextManager,
        stack: AsyncExitStack,
    ) -> aiohttp.ClientResponse:
        """Wait for the response headers of a download.

        Raise UnavailableError if they do not arrive in time (see `FIRST_BYTE`).
        """
        timeout_s = self.pace.request_s * FIRST_BYTE
        try:
            async with asyncio.timeout(timeout_s):
                return await stack.enter_async_context(request)
        except aiohttp.ServerTimeoutError:  # The connection attempt timed out.
            raise
        except TimeoutError as error:
            cause = f"{self.base} did not respond within {timeout_s:g} s"
            raise UnavailableError(
                depot_request.subject,
                cause,
                next="try again later, or contact the depot operator",
                silent=True,  # This marks a request that got no response at all (see `wait`).
            ) from error

    async def _prepare(self, depot_request: DepotRequest) -> None:
        """Refuse to change a depot that is too old, and sign in."""
        if self.checks_version and depot_request.route.method not in ("GET", "HEAD"):
            require_supported_version(f"the depot at {self.base}", await self._fetch_version())
            self.checks_version = False
        await self._sign_in(depot_request)

    async def _fetch_version(self) -> str:
        """Return the depot's version of Stead, or "" if it names none, like Habitat's Builder."""
        request = DepotRequest(routes.OPENAPI, {}, "the depot's version")
        # If the depot is unavailable, the request that follows reports that.
        with suppress(SteadError, ValueError, KeyError, TypeError):
            response = await self._read_response(request, self._build_request(request))
            return str(json.loads(response.body)["info"]["version"])
        return ""

    async def _sign_in(self, depot_request: DepotRequest) -> None:
        """Obtain a valid token if the client authenticates with this host's AWS role."""
        if self.role_tokens is not None and depot_request.route is not routes.ROLE_SIGN_IN:
            self._role_token = await self.role_tokens.get_token(self.base, self.ask)

    def _build_request(
        self,
        depot_request: DepotRequest,
        *,
        headers: Mapping[str, str] | None = None,
        **options: object,
    ) -> aiohttp.client._RequestContextManager:
        if self._role_token and depot_request.route is not routes.ROLE_SIGN_IN:
            headers = {**(headers or {}), "Authorization": f"Bearer {self._role_token}"}
        query_string = f"?{urlencode(depot_request.query)}" if depot_request.query else ""
        url = yarl.URL(
            f"{self.base}{depot_request.route.path(**depot_request.path_params)}{query_string}",
            encoded=True,
        )
        return self.connections.request(depot_request.route.method, url, headers=headers, **options)

    async def _read_response(
        self, depot_request: DepotRequest, request: aiohttp.client._RequestContextManager
    ) -> DepotResponse:
        """Send a request and read the whole response, enforcing its size limit."""
        with translate_errors(self.base, depot_request.subject):
            async with request as response:
                await self._check_response(response, depot_request, depot_request.accepted_statuses)
                body = await _read_limited(
                    response, depot_request.max_response_bytes, depot_request.subject
                )
                return DepotResponse(
                    status=response.status, headers=dict(response.headers), body=body
                )

    async def _check_response(
        self, response: aiohttp.ClientResponse, depot_request: DepotRequest, accept: tuple[int, ...]
    ) -> None:
        """Raise an error if the response has an unexpected status or a compressed body."""
        subject = depot_request.subject
        encoding = response.headers.get("Content-Encoding", "identity")
        # The depot's API never responds with HTML, so this is a web server or a proxy with no depot
        # behind it.
        if response.status == 404 and response.content_type == "text/html":
            cause = (
                f"there is no depot at {self.base}: the response came from a web server or proxy"
            )
            raise FormatError(
                subject,
                cause,
                next="check that the depot is running and that --url or STEAD_DEPOT_URL is correct",
                recovery=Recovery.NEEDS_OPERATOR,
            )
        if response.status in accept:
            if encoding.lower() != "identity":
                raise FormatError(
                    subject,
                    f"the response is compressed with {encoding!r}, which was not requested",
                    next="check whether a proxy is modifying responses",
                    reason="compressed",
                )
            return
        if 300 <= response.status < 400:
            raise FormatError(
                subject,
                f"{self.base} redirects to {response.headers.get('Location', '')[:200]!r}, and "
                "redirects are not followed",
                next="pass the depot's direct URL with --url",
                status=response.status,
            )
        if response.status < 400:
            raise responses.not_a_depot(
                subject, f"the depot returned unexpected HTTP status {response.status}"
            )
        raise await self._read_error(response, subject)

    async def _read_error(self, response: aiohttp.ClientResponse, subject: str) -> SteadError:
        """Read an error response, and return it as an error with any Retry-After delay."""
        problem: Mapping[str, object] = {}
        if response.content_type == routes.PROBLEM_JSON:
            problem = _parse_problem(await _read_limited(response, DEPOT_RESPONSE_MAX, subject))
        error = self._build_error(
            response.status, subject, problem, server=response.headers.get("Server", "")
        )
        retry_after_s = parse_retry_after(
            response.headers.get("Retry-After", ""),
            response.headers.get("Date") or formatdate(usegmt=True),
        )
        if retry_after_s is not None:
            error.data["retry_after_s"] = retry_after_s
        return error

    def _build_error(
        self, status: int, subject: str, problem: Mapping[str, object], *, server: str
    ) -> SteadError:
        """Build the error for a response with status 400 or higher.

        A response without a problem document may come from a proxy in front of the depot.
        """
        message = _extract_detail(problem, subject)
        # If a scope or role is missing, this is the command that obtains it. Otherwise it is empty.
        advice = routes.needed_token(problem)
        if status == 401 and self.role_tokens is not None and not advice:
            self.role_tokens.discard_token(self.base, self._role_token)
            message = (
                "the depot rejected the token for this host's role; "
                "the next request will fetch a new token"
            )
        elif status == 401 and self.role_tokens is None and "Authorization" not in self.headers:
            message = "the depot requires a token, and STEAD_TOKEN is not set"
        elif status == 401 and not advice:  # The token itself is invalid.
            message = f"the depot rejected the token in {self.token_from}"
        elif not message:  # Explain the statuses that typically come from a proxy.
            message, advice = routes.proxy_said(status, _make_printable(server)[:40])
        error = routes.error_of(status, subject, message)
        error.error_code = read_error_code(problem) or error.error_code
        if (approval := routes.approval(problem)) is not None:
            error.data["approval"] = approval
        # If the depot explains a 403 without asking for a scope, another token would not help.
        is_explained = status == 403 and bool(problem.get("detail"))
        error.next = advice or ("" if is_explained else error.next)
        return error

    async def _run_with_retries(
        self, attempt: Callable[[], Awaitable[DepotResponse]], *, repeatable: bool
    ) -> DepotResponse:
        failures = 0
        while True:
            try:
                return await attempt()
            except UnavailableError as error:
                failures += 1
                # The depot did not process the request if the connection failed ("nobody_there") or
                # if it asked the client to come back later.
                is_unprocessed = "nobody_there" in error.data or "retry_after_s" in error.data
                if not repeatable and not is_unprocessed:
                    raise
                await self.wait(error, failures)

    async def wait(self, error: UnavailableError, failed: int) -> None:
        """Sleep before the next attempt, or raise `error` if it should not be retried.

        `failed` is the number of consecutive failures so far.
        """
        is_unreachable = bool(error.data.get("nobody_there"))
        wait_s = self.pace.backoff.wait_s(failed, self.chance, refused=is_unreachable)
        # Give up if the attempts are exhausted or if the error is not expected to pass quickly.
        if wait_s is None or classify_error(error) is not Recovery.TRANSIENT:
            raise error
        # A download that got no response at all takes minutes to fail, so retry it only once.
        if failed > 1 and error.data.get("silent"):
            raise error
        server_delay_s = error.data.get("retry_after_s")
        # Add Retry-After to the jittered delay, because many clients receive the same value.
        if isinstance(server_delay_s, float):
            wait_s += server_delay_s
        self.retrying(error, wait_s)
        await self.sleep(wait_s)


def _check_name(response: aiohttp.ClientResponse, expected: download.WantedArtifact) -> None:
    """Raise TrustError if the response names a different file than the expected one.

    The name from the response is never used as a path.
    """
    filename = response.headers.get(routes.X_FILENAME)
    if filename is not None and filename != expected.name:
        raise TrustError(
            expected.thing,
            f"the depot sent a different file: {filename[:300]!r}",
            next="do not install the package; contact the depot operator",
            reason="other_file",
        )


def _parse_range_start(response: aiohttp.ClientResponse, subject: str) -> int:
    """Return the start offset from a header such as `Content-Range: bytes 100-199/200`."""
    unit, _, rest = response.headers.get("Content-Range", "").partition(" ")
    first = rest.partition("-")[0]
    if unit != "bytes" or not (first.isascii() and first.isdigit() and len(first) < 20):
        raise FormatError(
            subject,
            "the partial response has no valid Content-Range",
            next="check whether a proxy is modifying responses",
        )
    return int(first)


async def _read_limited(response: aiohttp.ClientResponse, max_bytes: int, subject: str) -> bytes:
    """Read a whole response body, raising LimitError if it exceeds `max_bytes` bytes."""
    blocks: list[bytes] = []
    size = 0
    async for block in response.content.iter_any():
        size += len(block)
        if size > max_bytes:
            raise LimitError(
                subject, f"the response is larger than {max_bytes} bytes", next=responses.IS_DEPOT
            )
        blocks.append(block)
    return b"".join(blocks)


def _parse_problem(body: bytes) -> Mapping[str, object]:
    """Parse a problem document (RFC 9457). Return an empty mapping if it is invalid."""
    try:
        problem = json.loads(body)
    except ValueError, RecursionError:
        return {}
    return problem if isinstance(problem, dict) else {}


def _extract_detail(problem: Mapping[str, object], subject: str) -> str:
    """Return a problem document's truncated detail text, ignoring its suggested command."""
    return _make_printable(routes.problem_text(problem).removeprefix(f"{subject}: "))[:500]


def _make_printable(text: str) -> str:
    return "".join(char if char.isprintable() else " " for char in text).strip()


def store_url(base: str, location: str) -> yarl.URL | None:
    """Return the presigned URL from a redirect to the object store, if it is safe to follow.

    Return None if the URL is invalid, contains a user name or password, or would downgrade HTTPS to
    HTTP.
    """
    try:
        url = yarl.URL(location, encoded=True)
        if url.host is None or url.user is not None or url.password is not None:
            return None
    except ValueError:
        return None
    allowed = ("https",) if base.startswith("https:") else ("http", "https")
    return url if url.scheme in allowed else None
