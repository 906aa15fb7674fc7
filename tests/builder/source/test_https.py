"""Downloads against a real server on loopback."""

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
from tests.support.forward_proxy import forward_proxy

LONG = bytes(range(60))
# the mark of the file's content
BREAKS = {"/breaks": '"one"', "/breaks-and-changes": '"{}"', "/breaks-without-a-mark": ""}
STORED = gzip.compress(b"the file itself", mtime=0)
# loopback too: a guard that fails reaches the recorder of this test, and nothing else
OTHER_ADDRESS = "127.0.0.2"
REDIRECTS = {
    "/once": "/file.tgz",
    "/loop": "/loop",
    "/to-file": "file:///etc/passwd",
    "/to-nonsense": "https://[::1",
    "/to-umlaut": "/ü.tgz".encode().decode("latin-1"),
}


class Handler(http.server.BaseHTTPRequestHandler):
    """Answers by path; remembers the headers it saw."""

    seen: ClassVar[list[dict[str, str]]] = []

    def do_GET(self) -> None:
        self.seen.append(dict(self.headers))
        match self.path.partition("?")[0]:
            case "/file.tgz":
                self.answer(200, b"data" * 1000)
            case "/short":
                self.send_response(200)
                self.send_header("Content-Length", "100")
                self.end_headers()
                self.wfile.write(b"x" * 10)
            case "/encoded":
                self.answer(200, STORED, {"Content-Encoding": "x-gzip"})
            case path if path in BREAKS:
                self.breaks(mark=BREAKS[path].format(len(self.seen)))
            case "/busy-for-a-while":
                headers = {"Retry-After": "7"} if len(self.seen) == 1 else {}
                self.answer(*((503, b"") if len(self.seen) < 3 else (200, b"at last")), headers)
            case "/to-another-address":
                self.answer(
                    302,
                    b"",
                    {
                        "Location": f"http://{OTHER_ADDRESS}:{self.server.server_address[1]}/file.tgz"
                    },
                )
            case path if path in REDIRECTS:
                self.answer(302, b"", {"Location": REDIRECTS[path]})
            case "/%C3%BC.tgz":
                self.answer(200, b"umlaut")
            case "/busy":
                self.answer(503, b"")
            case "/denied":
                self.answer(403, b"")
            case _:
                self.answer(404, b"")

    def breaks(self, *, mark: str) -> None:
        """Ten bytes more with each request, then the connection ends; a range is served only for
        the same mark.
        """
        start = 0
        if self.headers.get("If-Range") == mark and mark:
            start = int(self.headers["Range"].removeprefix("bytes=").removesuffix("-"))
        self.send_response(206 if start else 200)
        if mark:
            self.send_header("ETag", mark)
        if start:
            self.send_header("Content-Range", f"bytes {start}-{len(LONG) - 1}/{len(LONG)}")
        self.send_header("Content-Length", str(len(LONG) - start))
        self.end_headers()
        self.wfile.write(LONG[start : start + 10 * len(self.seen)])

    def answer(self, status: int, body: bytes, headers: dict[str, str] | None = None) -> None:
        self.send_response(status)
        for name, value in (headers or {}).items():
            self.send_header(name, value)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, format: str, *args: object) -> None:  # noqa: A002  the base class's word
        """Nothing on the test's output."""


@pytest.fixture
def server() -> Iterator[str]:
    Handler.seen.clear()
    with http.server.ThreadingHTTPServer(("127.0.0.1", 0), Handler) as running:
        thread = threading.Thread(target=running.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        yield f"http://127.0.0.1:{running.server_address[1]}"
        running.shutdown()
        thread.join()


@pytest.fixture(autouse=True)
def waits(monkeypatch: pytest.MonkeyPatch) -> list[float]:
    """The pauses between tries, which take no time here."""
    waited: list[float] = []
    monkeypatch.setattr("builder.source.https.sleep", waited.append)
    return waited


def get(url: str, into: Path, *, allow_private: bool = True, plain_http: bool = True) -> bytes:
    got = download(url, into, plain_http=plain_http, allow_private=allow_private)
    assert got.path is not None
    return got.path.read_bytes()


def test_a_file_is_downloaded_through_a_redirect(server: str, tmp_path: Path) -> None:
    """Whole, without credentials or encodings."""
    assert get(f"{server}/once", tmp_path) == b"data" * 1000
    assert Handler.seen[0]["Accept-Encoding"] == "identity"
    assert not {"Authorization", "Cookie"} & set(Handler.seen[0])


def test_loopback_is_refused_before_a_connection(server: str, tmp_path: Path) -> None:
    """Unless the caller allows private addresses; the server never hears of it."""
    for host in (
        server,
        server.replace("127.0.0.1", "localhost"),
        server.replace("127.0.0.1", "[::ffff:127.0.0.1]"),
    ):
        with pytest.raises(DeniedError, match="not a public address"):
            get(f"{host}/file.tgz", tmp_path, allow_private=False)
    assert Handler.seen == []


@pytest.mark.parametrize(
    ("path", "family"),
    [
        ("/nothing", NotFoundError),
        ("/denied", DeniedError),
        ("/busy", UnavailableError),
        ("/short", UnavailableError),
        ("/loop", UnavailableError),
        ("/to-file", DeniedError),
    ],
)
def test_what_is_no_whole_file_is_an_error(
    server: str, tmp_path: Path, path: str, family: type[SteadError]
) -> None:
    """Of a family that says whether it may work later."""
    with pytest.raises(family):
        get(server + path, tmp_path)


def test_a_named_encoding_changes_nothing(server: str, tmp_path: Path) -> None:
    """Apache says x-gzip of each .tar.gz: the stored file is the encoded form, and the pin is that
    of the stored file.
    """
    assert get(f"{server}/encoded", tmp_path) == STORED


def test_a_broken_download_goes_on_where_it_ended(
    server: str, tmp_path: Path, waits: list[float]
) -> None:
    """Ten bytes, twenty more, thirty more; each pause is twice as long."""
    assert get(f"{server}/breaks", tmp_path) == LONG
    assert [seen.get("Range") for seen in Handler.seen] == [None, "bytes=10-", "bytes=30-"]
    assert waits == [2.0, 4.0]


@pytest.mark.parametrize("path", ["/breaks-and-changes", "/breaks-without-a-mark"])
def test_pieces_of_two_files_are_never_joined(server: str, tmp_path: Path, path: str) -> None:
    """Without a sign that it is the same content, all of it is fetched again."""
    with pytest.raises(UnavailableError, match=r"after 50 of 60 bytes \(after 5 attempts\)"):
        get(server + path, tmp_path)


def test_a_busy_server_is_given_the_time_it_asks_for(
    server: str, tmp_path: Path, waits: list[float]
) -> None:
    """Retry-After counts where it is longer than our own pause."""
    assert get(f"{server}/busy-for-a-while", tmp_path) == b"at last"
    assert waits == [7.0, 4.0]


@pytest.mark.parametrize("path", ["/nothing", "/denied", "/loop", "/to-file"])
def test_what_will_not_change_is_asked_once(
    server: str, tmp_path: Path, waits: list[float], path: str
) -> None:
    """A file that is not there does not appear by waiting."""
    with pytest.raises(SteadError):
        get(server + path, tmp_path)
    assert waits == []


def test_plain_http_needs_leave(server: str, tmp_path: Path) -> None:
    """plan.toml never gives it."""
    with pytest.raises(DeniedError, match="only https"):
        get(f"{server}/file.tgz", tmp_path, plain_http=False)
    assert Handler.seen == []


def test_every_hop_is_checked(server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch) -> None:
    """A public server that redirects to an address that is not public: refused before the second
    connection.
    """
    from builder.source import https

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
    assert len(Handler.seen) == 1, "only the server that redirects was asked"


def test_a_host_that_does_not_answer_is_soon_given_up(tmp_path: Path, waits: list[float]) -> None:
    """Mostly there is no network at all."""
    with socket.socket() as closed:
        closed.bind(("127.0.0.1", 0))  # and does not listen
        with pytest.raises(UnavailableError, match=r"cannot be reached: .* \(after 3 attempts\)"):
            get(f"http://127.0.0.1:{closed.getsockname()[1]}/x", tmp_path)
    assert waits == [2.0, 4.0]


@pytest.mark.parametrize(("code", "attempts"), [(socket.EAI_NONAME, 1), (socket.EAI_AGAIN, 3)])
def test_an_unresolvable_name_may_work_later(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, waits: list[float], code: int, attempts: int
) -> None:
    """Not found is about files; this is about the network. A name that does not exist is not asked
    for again.
    """

    def unknown(*_: object, **__: object) -> None:
        raise socket.gaierror(code, "no address")

    monkeypatch.setattr(socket, "getaddrinfo", unknown)  # no name server is asked
    with pytest.raises(UnavailableError, match="cannot be resolved"):
        get("https://name.invalid/x", tmp_path)
    assert len(waits) == attempts - 1


def resolving(monkeypatch: pytest.MonkeyPatch, **names: str) -> None:
    """Only these names exist here, with these addresses."""
    real = socket.getaddrinfo

    def find(host: str, port: int, *rest: object, **more: object) -> object:
        if host.replace(".", "_") in names:
            return [
                (socket.AF_INET, socket.SOCK_STREAM, 6, "", (names[host.replace(".", "_")], port))
            ]
        if host in ("127.0.0.1", "10.1.2.3"):
            return real(host, port, *rest, **more)
        raise socket.gaierror(socket.EAI_NONAME, "no address")

    monkeypatch.setattr(socket, "getaddrinfo", find)


def test_a_source_is_downloaded_through_the_proxy(
    server: str, tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A name that only the proxy can resolve is left to it, as many networks have no other name
    servers.
    """
    resolving(monkeypatch)
    with forward_proxy() as proxy:
        proxy.names["sources.invalid"] = ("127.0.0.1", int(server.rpartition(":")[2]))
        monkeypatch.setenv("http_proxy", proxy.url)
        assert get("http://sources.invalid/once", tmp_path, allow_private=False) == b"data" * 1000
    assert proxy.asked == ["GET http://sources.invalid/once", "GET http://sources.invalid/file.tgz"]


def test_a_private_address_is_refused_behind_a_proxy_too(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """A plan must not reach the servers of the proxy's network; the proxy never hears of it."""
    resolving(monkeypatch, intranet_invalid="10.1.2.3")
    with forward_proxy() as proxy:
        monkeypatch.setenv("https_proxy", proxy.url)
        for url in ("https://intranet.invalid/x", "https://10.1.2.3/x"):
            with pytest.raises(DeniedError, match=r"10\.1\.2\.3 is not a public address"):
                get(url, tmp_path, allow_private=False)
    assert proxy.asked == []


@pytest.mark.parametrize(("status", "attempts"), [(407, 1), (403, 1), (503, 3)])
def test_a_proxy_that_refuses_is_named(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, waits: list[float], status: int, attempts: int
) -> None:
    """And asked again if that can help."""
    resolving(monkeypatch)
    with forward_proxy() as proxy:
        proxy.status = status
        monkeypatch.setenv("https_proxy", proxy.url.replace("//", "//ann:secret@"))
        with pytest.raises(UnavailableError, match="in https_proxy") as caught:
            get("https://sources.invalid/x", tmp_path)
    assert "secret" not in str(caught.value)
    assert (len(proxy.asked), len(waits)) == (attempts, attempts - 1)


@pytest.mark.parametrize(
    ("url", "name"),
    [
        ("https://e.org/a/web-1.0.tar.gz?x=/y#z", "web-1.0.tar.gz"),
        ("https://e.org/", "source"),
        ("https://e.org/..", "source"),
        ("https://e.org/a%2Fb c", "a_2Fb_c"),
    ],
)
def test_a_file_name_is_safe(url: str, name: str) -> None:
    """One component of plain characters."""
    assert filename_of(url) == name


def test_a_redirect_in_raw_utf8_is_followed(server: str, tmp_path: Path) -> None:
    """Some servers do not encode what they say."""
    assert get(f"{server}/to-umlaut", tmp_path) == b"umlaut"


@pytest.mark.parametrize("path", ["/to-nonsense", "/ü.tgz"])
def test_an_address_that_is_none_is_an_error_and_no_fault_of_ours(
    server: str, tmp_path: Path, path: str
) -> None:
    """From a server, or from a plan.sh."""
    with pytest.raises((UnavailableError, DeniedError), match="URL"):
        get(f"{server}{path}", tmp_path)
