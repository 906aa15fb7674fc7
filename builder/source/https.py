"""Download sources over HTTPS.

A host name is resolved once and its addresses are validated (see guard.py), even if the connection
goes through a proxy. A name that cannot be resolved locally is left to the proxy. Up to five
redirects are followed with the same checks, but never from HTTPS to HTTP. Plain HTTP is allowed
only for a plan.sh source that has a checksum.

No credentials or cookies are sent. Downloads are limited in size and duration. The body is stored
as received, even if it has a Content-Encoding. Transient failures are retried (see
steadlib/recovery.py), and the download resumes if the remote file has not changed.
"""

from __future__ import annotations

import http.client
import itertools
import os
import socket
import ssl
import string
import time
from collections.abc import Callable
from pathlib import Path
from typing import Final
from urllib.parse import quote, urljoin, urlsplit, urlunsplit

from msgspec import Struct

from builder.plan.source import filename_of
from builder.source.guard import find_denial_reason
from builder.source.scheme import FetchedFile
from steadlib.backoff import parse_retry_after
from steadlib.errors import DeniedError, LimitError, NotFoundError, UnavailableError
from steadlib.files import translate_os_errors
from steadlib.http.certificate import build_certificate_error
from steadlib.http.connection import create_connection
from steadlib.http.network_error import describe_network_error
from steadlib.http.proxy import choose_proxy
from steadlib.limits import COPY_CHUNK_SIZE, GIB
from steadlib.recovery import Recovery, classify_error, classify_status

# The size limit for one file. For comparison, the source of a web browser takes 1 to 2 GiB.
SOURCE_MAX: Final = 4 * GIB
# This allows for a release page, a signed storage URL and a mirror, with two to spare.
SOURCE_REDIRECTS_MAX: Final = 5
# The timeout for the TCP and TLS handshakes. It is long enough to survive three lost SYN packets.
SOURCE_CONNECT_S: Final = 15.0
SOURCE_READ_S: Final = 60.0  # The timeout for each read.
SOURCE_DEADLINE_S: Final = 3600.0  # The time limit for an entire download.
MAX_ATTEMPTS: Final = 5  # Attempts per download. The delays add up to 30 seconds.
# Attempts if the host is unreachable. The delays add up to 6 seconds.
MAX_ATTEMPTS_UNREACHABLE: Final = 3
BACKOFF_S: Final = 2.0  # The delay before the first retry. It doubles with each retry.
REDIRECTS = (301, 302, 303, 307, 308)
sleep: Callable[[float], None] = time.sleep


class PartialDownload(Struct):
    """A partially downloaded file.

    `validator` is the ETag or Last-Modified value that is needed to resume the download. It is
    empty if the server sent neither.
    """

    path: Path
    size: int = 0
    validator: str = ""

    @property
    def resume_headers(self) -> dict[str, str]:
        """The request headers that resume the download, if it can be resumed."""
        if self.size and self.validator:
            return {"Range": f"bytes={self.size}-", "If-Range": self.validator}
        return {}


def download(
    url: str,
    into: Path,
    *,
    plain_http: bool,
    allow_private: bool,
    report: Callable[[str], None] = lambda _: None,
) -> FetchedFile:
    """Download a file, retrying after transient failures.

    The file is named after the last segment of the URL. `report` is called with a message before
    each retry.
    """
    partial_download = PartialDownload(into / "download")
    deadline = time.monotonic() + SOURCE_DEADLINE_S
    for attempt in itertools.count(1):
        try:
            attempt_download(
                url, partial_download, deadline, plain_http=plain_http, allow_private=allow_private
            )
            break
        except UnavailableError as error:
            if classify_error(error) is not Recovery.TRANSIENT:  # A prompt retry would not help.
                raise
            requested_delay_s = error.data.get("retry_after_s")
            wait_s = BACKOFF_S * 2.0 ** (attempt - 1)
            if isinstance(requested_delay_s, float):
                wait_s = max(wait_s, requested_delay_s)
            is_unreachable = error.data.get("nobody_there")  # Set by `build_unreachable_error`.
            max_attempts = MAX_ATTEMPTS_UNREACHABLE if is_unreachable else MAX_ATTEMPTS
            if attempt >= max_attempts or time.monotonic() + wait_s > deadline:
                raise UnavailableError(
                    url, f"{error.cause} (after {attempt} attempts)", next=error.next
                ) from error
            report(f"{url}: {error.cause}; next attempt in {wait_s:g} s")
            sleep(wait_s)
    return FetchedFile(partial_download.path, filename_of(url))


def attempt_download(
    url: str,
    partial_download: PartialDownload,
    deadline: float,
    *,
    plain_http: bool,
    allow_private: bool,
) -> None:
    """Make one download attempt, following redirects and appending the missing bytes."""
    current_url = url
    for _ in range(SOURCE_REDIRECTS_MAX + 1):
        conn = connect(current_url, plain_http=plain_http, allow_private=allow_private)
        try:
            with send_request(conn, current_url, partial_download) as response:
                location = (
                    response.headers.get("Location") if response.status in REDIRECTS else None
                )
                if not location:
                    check_status(url, response, partial_download)
                    receive_body(url, response, partial_download, deadline)
                    break
        except TimeoutError as error:
            raise UnavailableError(url, "the request timed out") from error
        except (OSError, http.client.HTTPException) as error:
            raise UnavailableError(url, f"connection lost: {error}") from error
        finally:
            conn.close()
        # Once a request has used HTTPS, no redirect may lead back to HTTP.
        plain_http = plain_http and urlsplit(current_url).scheme == "http"
        current_url = resolve_redirect(current_url, location)
    else:
        raise UnavailableError(
            url, f"redirects more than {SOURCE_REDIRECTS_MAX} times", recovery=Recovery.PERMANENT
        )


def send_request(
    conn: http.client.HTTPConnection, url: str, partial_download: PartialDownload
) -> http.client.HTTPResponse:
    parts = urlsplit(url)
    target = urlunsplit(("", "", parts.path or "/", parts.query, ""))
    conn.request(
        "GET",
        target,
        headers={
            "Accept-Encoding": "identity",
            "User-Agent": "stead",
            "Accept": "*/*",
            **partial_download.resume_headers,
        },
    )
    return conn.getresponse()


def resolve_redirect(url: str, location: str) -> str:
    """Return the target URL of a redirect, with non-ASCII bytes percent-encoded."""
    try:
        return urljoin(url, quote(location.encode("latin-1"), safe=string.punctuation))
    except ValueError as error:
        raise UnavailableError(
            url, f"redirects to an invalid URL: {error}", recovery=Recovery.PERMANENT
        ) from error


def connect(url: str, *, plain_http: bool, allow_private: bool) -> http.client.HTTPConnection:
    """Connect to a validated address of the URL's host, or to the environment's proxy."""
    try:
        parts = urlsplit(url)
        host, port = parts.hostname, parts.port
    except ValueError as error:
        raise DeniedError(url, f"is not a valid URL: {error}") from error
    if parts.scheme != "https" and not (plain_http and parts.scheme == "http"):
        supported = "https and http" if plain_http else "https"
        raise DeniedError(
            url,
            f"{parts.scheme or 'no scheme'} is not supported, only {supported}",
            reason="not_https",
        )
    has_invalid_character = any(
        not char.isascii() or char.isspace() or not char.isprintable() for char in url
    )
    if not host or parts.username is not None or has_invalid_character:
        raise DeniedError(url, "is not the URL of a public file")
    port = port or (443 if parts.scheme == "https" else 80)
    try:
        proxy = choose_proxy(url, os.environ)
        addresses = resolve_and_validate(
            url, host, port, allow_private=allow_private, proxied=proxy is not None
        )
        conn = create_connection(url, timeout_s=SOURCE_CONNECT_S, proxy=proxy, addresses=addresses)
        conn.connect()
    except ssl.SSLCertVerificationError as error:
        raise build_certificate_error(url, error) from error
    except OSError as error:
        raise build_unreachable_error(
            url, f"cannot be reached: {describe_network_error(error)}", error
        ) from error
    conn.sock.settimeout(SOURCE_READ_S)
    return conn


def resolve_and_validate(
    url: str, host: str, port: int, *, allow_private: bool, proxied: bool = False
) -> list[str]:
    """Resolve a host name, and raise DeniedError if any of its addresses is forbidden.

    If the lookup fails and a proxy is in use, return an empty list so that the proxy resolves the
    name.
    """
    try:
        address_info = socket.getaddrinfo(host, port, type=socket.SOCK_STREAM)
    except (OSError, UnicodeError) as error:
        if proxied:
            return []
        name_error = (
            error if isinstance(error, OSError) else socket.gaierror(socket.EAI_NONAME, str(error))
        )
        raise build_unreachable_error(
            url,
            f"the name {host} cannot be resolved: {describe_network_error(name_error)}",
            name_error,
        ) from error
    addresses = [str(socket_address[0]) for *_, socket_address in address_info]
    for address in addresses:
        if not allow_private and (reason := find_denial_reason(address)):
            raise DeniedError(
                url,
                f"{host} resolves to {address}: {reason}",
                next="to allow this source, rerun with --allow-private-sources",
                reason="private_address",
            )
    return addresses


def build_unreachable_error(url: str, cause: str, error: OSError) -> UnavailableError:
    """Build the error for a host that could not be reached.

    The machine is probably offline, so the error is marked to be retried fewer times.
    """
    return UnavailableError(url, cause, recovery=classify_error(error), nobody_there=True)


def check_status(
    url: str, response: http.client.HTTPResponse, partial_download: PartialDownload
) -> None:
    """Raise an error if the response does not contain the requested file.

    Status 416 (Range Not Satisfiable) also discards the partial download.
    """
    status = response.status
    if status in (404, 410):
        raise NotFoundError(url, f"the server returned HTTP {status}: no such file")
    if status in (401, 403):
        raise DeniedError(url, f"the server returned HTTP {status}")
    has_content = status == 200 or (
        status == 206
        and response.headers.get("Content-Range", "").startswith(f"bytes {partial_download.size}-")
    )
    if has_content:
        return
    recovery = classify_status(status)
    if status == 416 and partial_download.size:
        partial_download.size = 0
        recovery = Recovery.TRANSIENT
    delay_s = (
        parse_retry_after(response.headers.get("Retry-After", ""), response.headers.get("Date", ""))
        or 0.0
    )
    raise UnavailableError(
        url, f"the server returned HTTP {status}", recovery=recovery, retry_after_s=delay_s
    )


def receive_body(
    url: str, response: http.client.HTTPResponse, partial_download: PartialDownload, deadline: float
) -> None:
    """Append the response body to the download, or start over if it is the entire file.

    Raise UnavailableError if the body is truncated.
    """
    if response.status == 200:
        etag = response.headers.get("ETag", "")
        partial_download.size = 0
        if etag and not etag.startswith("W/"):  # If-Range does not accept a weak ETag.
            partial_download.validator = etag
        else:
            partial_download.validator = response.headers.get("Last-Modified", "")
    content_length = response.headers.get("Content-Length", "")
    total: int | None = None
    # A length of 20 or more digits is ignored, because no real file is that large.
    if content_length.isascii() and content_length.isdigit() and len(content_length) < 20:
        total = partial_download.size + int(content_length)
    if total is not None and total > SOURCE_MAX:
        raise LimitError(url, f"is larger than {SOURCE_MAX} bytes")
    with translate_os_errors(partial_download.path):
        sink = partial_download.path.open("ab" if partial_download.size else "wb")
    with sink:
        while block := response.read1(COPY_CHUNK_SIZE):
            if partial_download.size + len(block) > SOURCE_MAX:
                raise LimitError(url, f"is larger than {SOURCE_MAX} bytes")
            if time.monotonic() > deadline:
                raise UnavailableError(
                    url,
                    f"the download timed out after {SOURCE_DEADLINE_S:g} seconds",
                    recovery=Recovery.NEEDS_OPERATOR,
                )
            with translate_os_errors(partial_download.path):
                sink.write(block)
            partial_download.size += len(block)
    if total is not None and partial_download.size != total:
        raise UnavailableError(
            url, f"connection lost after {partial_download.size} of {total} bytes"
        )
