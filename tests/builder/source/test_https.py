"""Tests for source downloads (redirects, retries, resumption, proxies) against a local server."""

from __future__ import annotations

import gzip
import http.server
import socket
import threading
from collections.abc import Iterator
from pathlib import Path
from typing import ClassVar

import pytest

from builder.plan.source import filename_of
from builder.source.https import download
from steadlib.errors import DeniedError, NotFoundError, SteadError, UnavailableError
from tests.support.errors import raises_error
from tests.support.forward_proxy import forward_proxy

RESUMABLE_BODY = bytes(range(60))
# Maps each path whose download is interrupted to its ETag template.
INTERRUPTED_PATHS = {
    "/breaks": '"one"',
    "/breaks-and-changes": '"{}"',
    "/breaks-without-a-mark": "",
}
GZIP_BODY = gzip.compress(b"the file itself", mtime=0)
# This is also a loopback address, so a broken guard reaches only the test's own server.
OTHER_ADDRESS = "127.0.0.2"
REDIRECTS = {
    "/once": "/file.tgz",
    "/loop": "/loop",
    "/to-file": "file:///etc/passwd",
    "/to-nonsense": "https://[::1",
    "/to-umlaut": "/ü.tgz".encode().decode("latin-1"),
}


class Handler(http.server.BaseHTTPRequestHandler):
    """A handler that chooses its response by path and records the request headers."""

    requests: ClassVar[list[dict[str, str]]] = []

    def do_GET(self) -> None:
        self.requests.append(dict(self.headers))
        match self.path.partition("?")[0]:
            case "/file.tgz":
                self.respond(200, b"data" * 1000)
            case "/short":
                self.send_response(200)
                self.send_header("Content-Length", "100")
                self.end_headers()
                self.wfile.write(b"x" * 10)
            case "/encoded":
                self.respond(200, GZIP_BODY, {"Content-Encoding": "x-gzip"})
            case path if path in INTERRUPTED_PATHS:
                self.send_truncated(etag=INTERRUPTED_PATHS[path].format(len(self.requests)))
            case "/busy-for-a-while":
                headers = {"Retry-After": "7"} if len(self.requests) == 1 else {}
                self.respond(
                    *((503, b"") if len(self.requests) < 3 else (200, b"at last")), headers
                )
            case "/to-another-address":
                self.respond(
                    302,
                    b"",
                    {
                        "Location": f"http://{OTHER_ADDRESS}:{self.server.server_address[1]}/file.tgz"
                    },
                )
            case path if path in REDIRECTS:
                self.respond(302, b"", {"Location": REDIRECTS[path]})
            case "/%C3%BC.tgz":
                self.respond(200, b"umlaut")
            case "/busy":
                self.respond(503, b"")
            case "/denied":
                self.respond(403, b"")
            case _:
                self.respond(404, b"")

    def send_truncated(self, *, etag: str) -> None:
        """Send ten more bytes with each request, then disconnect.

        Honor Range if the ETag matches.
        """
        start = 0
        if self.headers.get("If-Range") == etag and etag:
            start = int(self.headers["Range"].removeprefix("bytes=").removesuffix("-"))
        self.send_response(206 if start else 200)
        if etag:
            self.send_header("ETag", etag)
        if start:
            self.send_header(
                "Content-Range", f"bytes {start}-{len(RESUMABLE_BODY) - 1}/{len(RESUMABLE_BODY)}"
            )
        self.send_header("Content-Length", str(len(RESUMABLE_BODY) - start))
        self.end_headers()
        self.wfile.write(RESUMABLE_BODY[start : start + 10 * len(self.requests)])

    def respond(self, status: int, body: bytes, headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002
        """Suppress request logging."""


@pytest.fixture
def server() -> Iterator[str]:
    Handler.requests.clear()
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as httpd:
        thread = threading.Thread(target=httpd.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield f"http://127.0.0.1:{httpd.server_address[1]}"
        httpd.shutdown()
        thread.join()


@pytest.fixture(autouse=True)
def retry_delays(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """Record the delays between retries instead of sleeping."""
    delays: list[float] = []
    monkeypatch.setattr("builder.source.https.sleep", delays.append)
    return delays


def get(url: str, into: Path, *, allow_private: bool = True, plain_http: bool = True) -> bytes:
    fetched = download(url, into, plain_http=plain_http, allow_private=allow_private)
    assert fetched.path is not None
    return fetched.path.read_bytes()


def test_a_file_is_downloaded_through_a_redirect(server: str, tmp_path: Path) -> None:
    """The request sends no credentials and asks for unencoded content."""
    assert get(f"{server}/once", tmp_path) == b"data" * 1000
    assert Handler.requests[0]["Accept-Encoding"] == "identity"
    assert not {"Authorization", "Cookie"} & set(Handler.requests[0])


def test_loopback_is_refused_before_a_connection(server: str, tmp_path: Path) -> None:
    """Loopback is reachable only if the caller allows private addresses."""
    for host in (
        server,
        server.replace("127.0.0.1", "localhost"),
        server.replace("127.0.0.1", "[::ffff:127.0.0.1]"),
    ):
        with raises_error("denied", reason="private_address"):
            get(f"{host}/file.tgz", tmp_path, allow_private=False)
    assert Handler.requests == []


@pytest.mark.parametrize(
    ("path", "error_type"),
    [
        ("/nothing", NotFoundError),
        ("/denied", DeniedError),
        ("/busy", UnavailableError),
        ("/short", UnavailableError),
        ("/loop", UnavailableError),
        ("/to-file", DeniedError),
    ],
)
def test_failed_download_raises_the_matching_error_type(
    server: str, tmp_path: Path, path: str, error_type: type[SteadError]
) -> None:
    """The error type tells the caller whether a later attempt may succeed."""
    with pytest.raises(error_type):
        get(server + path, tmp_path)


def test_content_encoding_is_not_decoded(server: str, tmp_path: Path) -> None:
    """Apache labels every .tar.gz as x-gzip, but the checksum covers the compressed file."""
    assert get(f"{server}/encoded", tmp_path) == GZIP_BODY


def test_interrupted_download_resumes_with_exponential_backoff(
    server: str, tmp_path: Path, retry_delays: list[float]
) -> None:
    """The server sends 10, 20 and then 30 bytes."""
    assert get(f"{server}/breaks", tmp_path) == RESUMABLE_BODY
    assert [headers.get("Range") for headers in Handler.requests] == [
        None,
        "bytes=10-",
        "bytes=30-",
    ]
    assert retry_delays == [2.0, 4.0]


@pytest.mark.parametrize("path", ["/breaks-and-changes", "/breaks-without-a-mark"])
def test_download_restarts_if_the_etag_is_changed_or_missing(
    server: str, tmp_path: Path, path: str
) -> None:
    """Resuming could otherwise join parts of two different files."""
    # Each attempt starts at byte 0, and the server sends 50 bytes on the fifth and last one.
    with pytest.raises(UnavailableError, match=r"after 50 of 60 bytes \(after 5 attempts\)"):
        get(server + path, tmp_path)


def test_retry_after_is_honored_if_it_exceeds_the_backoff(
    server: str, tmp_path: Path, retry_delays: list[float]
) -> None:
    assert get(f"{server}/busy-for-a-while", tmp_path) == b"at last"
    # Retry-After replaces the first delay of 2 s. The second delay is the regular backoff.
    assert retry_delays == [7.0, 4.0]


@pytest.mark.parametrize("path", ["/nothing", "/denied", "/loop", "/to-file"])
def test_permanent_errors_are_not_retried(
    server: str, tmp_path: Path, retry_delays: list[float], path: str
) -> None:
    with pytest.raises(SteadError):
        get(server + path, tmp_path)
    assert retry_delays == []


def test_plain_http_is_rejected_unless_allowed(server: str, tmp_path: Path) -> None:
    """A plan.toml never allows plain HTTP."""
    with raises_error("denied", reason="not_https"):
        get(f"{server}/file.tgz", tmp_path, plain_http=False)
    assert Handler.requests == []


def test_redirect_to_a_private_address_is_rejected_before_connecting(
    server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    from builder.source import https

    # Treat the first server as public, so that only the redirect's target is refused.
    real = https.find_denial_reason
    monkeypatch.setattr(
        https,
        "find_denial_reason",
        lambda address: None if address == "127.0.0.1" else real(address),
    )
    port = int(server.rpartition(":")[2])
    with http.server.ThreadingHTTPServer((OTHER_ADDRESS, port), Handler) as recorder:
        thread = threading.Thread(target=recorder.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            with pytest.raises(DeniedError, match=OTHER_ADDRESS):
                get(f"{server}/to-another-address", tmp_path, allow_private=False)
        finally:
            recorder.shutdown()
            thread.join()
    assert len(Handler.requests) == 1, "the redirect must not be followed"


def test_unreachable_host_is_tried_only_three_times(
    tmp_path: Path, retry_delays: list[float]
) -> None:
    """The usual cause is that the machine has no network at all."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # The socket does not listen, so connections are refused.
        with pytest.raises(UnavailableError, match=r"cannot be reached: .* \(after 3 attempts\)"):
            get(f"http://127.0.0.1:{closed.getsockname()[1]}/x", tmp_path)
    assert retry_delays == [2.0, 4.0]


@pytest.mark.parametrize(("code", "attempts"), [(socket.EAI_NONAME, 1), (socket.EAI_AGAIN, 3)])
def test_dns_failure_is_retried_only_if_it_is_temporary(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    retry_delays: list[float],
    code: int,
    attempts: int,
) -> None:
    """DNS failures raise UnavailableError, because NotFoundError is reserved for missing files."""

    def fail_lookup(*_: object, **__: object) -> None:
        raise socket.gaierror(code, "no address")

    monkeypatch.setattr(socket, "getaddrinfo", fail_lookup)
    with pytest.raises(UnavailableError, match="cannot be resolved"):
        get("https://name.invalid/x", tmp_path)
    assert len(retry_delays) == attempts - 1


def fake_dns(monkeypatch: pytest.MonkeyPatch, **names: str) -> None:
    """Fake DNS so that only the given names resolve. Underscores in a name stand for dots."""
    real = socket.getaddrinfo

    def find(host: str, port: int, *args: object, **kwargs: object) -> object:
        if host.replace(".", "_") in names:
            return [
                (socket.AF_INET, socket.SOCK_STREAM, 6, "", (names[host.replace(".", "_")], port))
            ]
        if host in ("127.0.0.1", "10.1.2.3"):
            return real(host, port, *args, **kwargs)
        raise socket.gaierror(socket.EAI_NONAME, "no address")

    monkeypatch.setattr(socket, "getaddrinfo", find)


def test_a_source_is_downloaded_through_the_proxy(
    server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The proxy resolves the host name, because many networks have no other external DNS."""
    fake_dns(monkeypatch)
    with forward_proxy() as proxy:
        proxy.names["sources.invalid"] = ("127.0.0.1", int(server.rpartition(":")[2]))
        monkeypatch.setenv("http_proxy", proxy.url)
        assert get("http://sources.invalid/once", tmp_path, allow_private=False) == b"data" * 1000
    assert proxy.asked == ["GET http://sources.invalid/once", "GET http://sources.invalid/file.tgz"]


def test_a_private_address_is_refused_behind_a_proxy_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A plan must not reach the proxy's internal network, so no request is sent."""
    fake_dns(monkeypatch, intranet_invalid="10.1.2.3")
    with forward_proxy() as proxy:
        monkeypatch.setenv("https_proxy", proxy.url)
        for url in ("https://intranet.invalid/x", "https://10.1.2.3/x"):
            with raises_error("denied", reason="private_address"):
                get(url, tmp_path, allow_private=False)
    assert proxy.asked == []


@pytest.mark.parametrize(("status", "attempts"), [(407, 1), (403, 1), (503, 3)])
def test_proxy_error_is_reported_and_retried_only_if_temporary(
    tmp_path: Path,
    monkeypatch: pytest.MonkeyPatch,
    retry_delays: list[float],
    status: int,
    attempts: int,
) -> None:
    fake_dns(monkeypatch)
    with forward_proxy() as proxy:
        proxy.status = status
        monkeypatch.setenv("https_proxy", proxy.url.replace("//", "//ann:secret@"))
        with pytest.raises(UnavailableError, match="in https_proxy") as caught:
            get("https://sources.invalid/x", tmp_path)
    assert "secret" not in str(caught.value)
    assert (len(proxy.asked), len(retry_delays)) == (attempts, attempts - 1)


@pytest.mark.parametrize(
    ("url", "name"),
    [
        ("https://e.org/a/web-1.0.tar.gz?x=/y#z", "web-1.0.tar.gz"),
        ("https://e.org/", "source"),
        ("https://e.org/..", "source"),
        ("https://e.org/a%2Fb c", "a_2Fb_c"),
    ],
)
def test_file_name_from_a_url_is_sanitized(url: str, name: str) -> None:
    assert filename_of(url) == name


def test_a_redirect_in_raw_utf8_is_followed(server: str, tmp_path: Path) -> None:
    """Some servers do not percent-encode the Location header."""
    assert get(f"{server}/to-umlaut", tmp_path) == b"umlaut"


@pytest.mark.parametrize("path", ["/to-nonsense", "/ü.tgz"])
def test_malformed_url_raises_a_regular_error(server: str, tmp_path: Path, path: str) -> None:
    """Such a URL can come from a redirect or from a plan.sh."""
    with pytest.raises((UnavailableError, DeniedError), match="URL"):
        get(f"{server}{path}", tmp_path)
