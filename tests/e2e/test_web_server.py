"""End-to-end tests of Stead's reverse proxy, the Caddy-based package `web-server`.

A real supervisor runs the proxy in front of two applications, `shop` and `blog`. By default, they
respond with their name, the request path and the forwarded protocol.
"""

from __future__ import annotations

import base64
import hashlib
import http.client
import json
import os
import signal
import socket
import ssl
import subprocess
import threading
import time
from collections import Counter
from collections.abc import Iterator
from contextlib import ExitStack, closing, contextmanager, suppress
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import NamedTuple

import pytest
from cryptography import x509
from cryptography.hazmat.primitives import hashes
from cryptography.hazmat.primitives.asymmetric import ec
from cryptography.hazmat.primitives.serialization import Encoding, NoEncryption, PrivateFormat

import builder.runtimes.included
from benchmarks.changes.clients import RETRIED, LoadGenerator
from benchmarks.changes.programs import Application
from hart.installed.tree import InstalledTree
from hart.keys.cache import KeyCache, generate_ring_key
from hart.root import Root
from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.features.metrics.counters import read_request_counts
from supervisor.service.request_counters import REQUEST_COUNTERS_DIR
from tests.support.ports import free_port
from tests.support.release_builds import build_proxy
from tests.support.supervisor.real_supervisor import RealSupervisor, install_package, run_supervisor

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]

APPLICATION = """
import http.server, signal, sys, threading
word, continues = sys.argv[1], threading.Event()
class Handler(http.server.BaseHTTPRequestHandler):
    def do_GET(self):
        if self.path == "/breaks":
            return
        if self.path.startswith("/js/"):
            return self.send_error(404)
        if self.headers["Upgrade"]:
            self.send_response_only(101)
            self.send_header("Connection", "Upgrade")
            self.send_header("Upgrade", self.headers["Upgrade"])
            self.end_headers()
            return self.wfile.write(self.rfile.readline().upper())
        if self.path == "/events":
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream")
            self.end_headers()
            self.wfile.write(b"data: first\\n\\n")
            continues.wait(60)
            return self.wfile.write(b"data: last\\n\\n")
        if self.path.startswith("/truncated"):
            self.send_response(200)
            self.send_header("Content-Length", "100")
            return self.end_headers()
        if self.path == "/hangs":
            return continues.wait(60)
        if self.path == "/polls":
            continues.wait(5.2)
        if self.path == "/document":
            self.send_response(200)
            self.send_header("Content-Type", "application/json")
            self.send_header("ETag", '"v1"')
            self.end_headers()
            return self.wfile.write(b"1" * 2000)
        if self.path == "/continue":
            continues.set()
        body = f"{word} {self.path} {self.headers['X-Forwarded-Proto']}".encode()
        if self.path == "/headers":
            body = str(self.headers).encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)
    def do_PUT(self):
        self.send_response(200)
        self.end_headers()
        self.wfile.write(self.headers["If-Match"].encode())
    def do_POST(self):
        if self.path == "/echo":
            self.send_response(200)
            self.send_header("Content-Type", "text/event-stream")
            self.end_headers()
            for _ in range(2):
                self.wfile.write(next(line for line in self.rfile if line.startswith(b"data:")))
            if self.headers["Transfer-Encoding"]:
                next(line for line in self.rfile if line == b"0\\r\\n")
                self.rfile.readline()
            return
        size = len(self.rfile.read(int(self.headers["Content-Length"] or -1)))
        self.send_response(200)
        self.end_headers()
        self.wfile.write(str(size).encode())
    def log_message(self, *_): pass
class Server(http.server.ThreadingHTTPServer):
    daemon_threads = False
server = Server(("127.0.0.1", int(sys.argv[2])), Handler)
signal.signal(signal.SIGTERM, lambda *_: threading.Thread(target=server.shutdown).start())
server.serve_forever()
server.server_close()  # This waits for the requests in progress.
"""
SCRIPTS = ("public/{}.js", "public/{}.js.map", "public/.{}.js")
UPLOAD_BYTES = 50_000_000
RUN = '#!/bin/sh\nexec python3 {{pkg.path}}/server.py "{{cfg.word}}" {{cfg.port}}\n'
READY = "[ready]\nhttp = 'http://127.0.0.1:{{cfg.port}}/'\ninterval_s = 0.1\n"


@pytest.fixture(scope="module")
def proxy() -> Path:
    return build_proxy()


@pytest.fixture
def root(proxy: Path, tmp_path: Path) -> Root:
    return create_root(proxy, tmp_path)


def create_root(proxy: Path, directory: Path) -> Root:
    """Return a root directory in which the proxy and both applications are installed."""
    stead_root = Root(directory / "root")
    InstalledTree(stead_root).install(proxy / "web-server.hart", KeyCache(proxy / "keys").public)
    for name in ("shop", "blog"):
        install_application(stead_root, name)
    return stead_root


def install_application(root: Root, name: str, version: int = 0) -> Path:
    scripts = dict.fromkeys(
        (*(name.format(version) for name in SCRIPTS), "private.js"), f"script {version}"
    )
    files = {"server.py": APPLICATION, "hooks/run": RUN, "config/service.json": "", **scripts}
    service = f'{READY}[assets]\n"/js" = "public"\n'
    metafiles = {
        "service.toml": service,
        "default.toml": f'port = {free_port()}\nword = "{name}"\n',
        "EXPORTS": "port=port\n",
    }
    return (
        root.path
        / "pkgs"
        / str(
            install_package(
                root, f"t/{name}/1.{version}/20260101000000", files=files, metafiles=metafiles
            )
        )
    )


class Clients:
    """Threads that send requests continuously on keep-alive connections, like browsers.

    `responses` counts the responses by application name, and the failures by exception.
    """

    def __init__(self, port: int, *domains: str) -> None:
        self.port, self.domains, self.responses, self.stopped = (
            port,
            domains,
            Counter[str](),
            threading.Event(),
        )

    def send_requests(self, domain: str) -> None:
        with closing(http.client.HTTPConnection("127.0.0.1", self.port, timeout=60)) as connection:
            while not self.stopped.is_set():
                try:
                    connection.request("GET", "/", headers={"Host": domain})
                    response = connection.getresponse()
                    self.responses[response.read().decode().split()[0]] += 1
                except (OSError, http.client.HTTPException) as error:
                    self.responses[repr(error)] += 1
                    connection.close()
                time.sleep(0.005)

    @contextmanager
    def running(self) -> Iterator[Counter[str]]:
        threads = [
            threading.Thread(target=self.send_requests, args=(domain,))
            for domain in self.domains * 4
        ]
        for thread in threads:
            thread.start()
        try:
            yield self.responses
        finally:
            self.stopped.set()
            for thread in threads:
                thread.join()


class RunningProxy(NamedTuple):
    host: RealSupervisor
    port: int
    https_port: int


@contextmanager
def running_proxy(root: Root, extra_config: str = "") -> Iterator[RunningProxy]:
    """Run the proxy and both applications."""
    port, https_port = free_port(), free_port()
    with run_supervisor(root, "--own-user") as host:
        host.send_command(
            "config apply",
            group="web-server.default",
            body=f"http-port = {port}\nhttps-port = {https_port}\n{extra_config}".encode(),
        )
        for name in ("stead/web-server", "t/shop", "t/blog"):
            host.load(name, warm_up_s=0)
        for name in ("shop", "blog"):
            host.send_command(
                "config apply",
                group=f"{name}.default",
                body=f'web.domains = "{name}.example.org"\n'.encode(),
            )
        yield RunningProxy(host, port, https_port)


def install_certificate(root: Root, domain: str, days: int = 2) -> Path:
    """Install a self-signed certificate in the proxy, and return its path for clients to trust."""
    directory = root.service("web-server") / "data" / "certificates" / domain.replace("*", "_")
    directory.mkdir(parents=True)
    key, not_before = (
        ec.generate_private_key(ec.SECP256R1()),
        datetime.fromtimestamp(clock.wall(), UTC) - timedelta(days=10),
    )
    name, not_after = (
        x509.Name.from_rfc4514_string("CN=test"),
        datetime.fromtimestamp(clock.wall(), UTC) + timedelta(days=days),
    )
    certificate_builder = x509.CertificateBuilder(
        name, name, key.public_key(), x509.random_serial_number(), not_before, not_after
    )
    certificate = certificate_builder.add_extension(
        x509.SubjectAlternativeName([x509.DNSName(domain)]), critical=False
    ).sign(key, hashes.SHA256())
    (directory / "privkey.pem").write_bytes(
        key.private_bytes(Encoding.PEM, PrivateFormat.PKCS8, NoEncryption())
    )
    (directory / "fullchain.pem").write_bytes(certificate.public_bytes(Encoding.PEM))
    return directory / "fullchain.pem"


def get(port: int, domain: str, path: str = "/", **headers: str) -> tuple[int, str]:
    """Send a GET request, and return the status with the redirect location or the body."""
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(
            "GET",
            path,
            headers={"Host": domain}
            | {name.replace("_", "-"): value for name, value in headers.items()},
        )
        response = connection.getresponse()
        return response.status, response.getheader("Location") or response.read().decode()


def until_served(host: RealSupervisor, port: int) -> None:
    host.until(
        "the domains are served",
        lambda: all(
            get(port, f"{name}.example.org") == (200, f"{name} / http") for name in ("shop", "blog")
        ),
    )


@pytest.fixture(scope="module")
def shared_proxy(proxy: Path, tmp_path_factory: pytest.TempPathFactory) -> Iterator[RunningProxy]:
    """Yield one proxy for all tests that only send requests."""
    root = create_root(proxy, tmp_path_factory.mktemp("shared"))
    with running_proxy(root) as running:
        until_served(running.host, running.port)
        yield running


@contextmanager
def hanging_request(port: int, name: str) -> Iterator[None]:
    """Send a request to which the application does not respond, and give up after the block."""
    with socket.create_connection(("127.0.0.1", port)) as client:
        client.sendall(f"GET /hangs HTTP/1.1\r\nHost: {name}.example.org\r\n\r\n".encode())
        yield


def test_requests_and_errors_are_counted_per_service_group(root: Root) -> None:
    with running_proxy(root) as (host, port, _):
        until_served(host, port)
        assert get(port, "shop.example.org", "/breaks")[0] == 502
        assert get(port, "blog.example.org", "/js/missing")[0] == 404
        with pytest.raises(http.client.HTTPException):
            get(port, "shop.example.org", "/truncated")
        with hanging_request(port, "shop"), hanging_request(port, "blog"):
            # After this slow success, a client that gives up on `blog` does not count as an error.
            assert get(port, "blog.example.org", "/polls")[0] == 200
            # Neither does any client that gives up within five seconds.
            with hanging_request(port, "shop"):
                time.sleep(0.5)
        # The proxy writes its counters on exit.
        host.send_command("stop", name="web-server", wait_s=60)
        (counts,) = read_request_counts(root.service("web-server") / REQUEST_COUNTERS_DIR).values()
        assert {group: counters["errors"] for group, counters in counts.items()} == {
            # These are /breaks, /truncated, and the client that waited for more than five seconds.
            "shop.default": 3,
            "blog.default": 0,
        }
        assert all(
            counters["requests"] >= 2 and counters["waited_s"] > 0 for counters in counts.values()
        )


def test_restarts_and_configuration_changes_fail_no_request(root: Root) -> None:
    with running_proxy(root) as (host, port, _):
        until_served(host, port)
        assert get(port, "other.example.org")[0] == 404
        clients = Clients(port, "shop.example.org", "blog.example.org")
        with clients.running() as responses:

            def wait_for_traffic() -> None:
                before = Counter(responses)
                host.until(
                    "both applications have served more requests",
                    lambda: all(responses[name] > before[name] + 20 for name in ("shop", "blog")),
                )

            wait_for_traffic()
            host.send_command("restart", name="shop", wait_s=60)
            wait_for_traffic()
            host.send_command(
                "config apply",
                group="blog.default",
                body=b'web.domains = ["blog.example.org", "www.example.org"]\n',
            )
            host.until(
                "the new domain is served",
                lambda: get(port, "www.example.org") == (200, "blog / http"),
            )
            host.send_command("restart", name="web-server", wait_s=60)
            wait_for_traffic()
            host.send_command(
                "config apply", group="web-server.default", body=b"access-log = false\n"
            )
            wait_for_traffic()
            host.kill_supervisor()
            wait_for_traffic()
            assert set(responses) == {"shop", "blog"}, responses
            os.kill(host.service_status("web-server")["pid"], signal.SIGKILL)
            wait_for_traffic()
        failed = sum(count for name, count in responses.items() if name not in ("shop", "blog"))
        # Only the requests that were in progress when the proxy was killed may fail. Each domain
        # has four clients.
        assert failed <= len(clients.domains) * 4, responses
        assert not any("refused" in name for name in responses), responses


def test_expelling_a_host_fails_no_request(root: Root, tmp_path: Path) -> None:
    """The proxy's host runs no application, so every request depends on the ring."""
    key, port, seed = generate_ring_key("prod", "20260101000000"), free_port(), free_port()
    with ExitStack() as stack:
        hosts = []
        for number in range(4):
            own_root = Root(tmp_path / f"h{number}") if number else root
            KeyCache.choose(own_root, {}).store(key)
            options = [f"--listen-gossip=127.0.0.1:{free_port() if number else seed}"]
            options += [
                "--own-user",
                "--no-mdns",
                f"--hostname=h{number}",
                f"--peer=127.0.0.1:{seed}",
            ]
            hosts.append(stack.enter_context(run_supervisor(own_root, *options)))
        ports = f"http-port = {port}\nhttps-port = {free_port()}\n"
        hosts[0].send_command("config apply", group="web-server.default", body=ports.encode())
        hosts[0].send_command(
            "config apply", group="shop.default", body=b'web.domains = "shop.example.org"'
        )
        token = hosts[0].send_command("sup token create", name="ann", role="administer")["token"]
        request = {"command": "ring expel", "member": "h3"}
        hosts[0].load("stead/web-server")
        for host in hosts[1:]:
            install_application(host.root, "shop")
            host.load("t/shop")
        hosts[0].until(
            "every host has the token",
            lambda: all(host.send_command("sup token list") for host in hosts),
        )
        hosts[0].until("the application is served", lambda: get(port, "shop.example.org")[0] == 200)
        with Clients(port, "shop.example.org").running() as responses:
            started_at = time.monotonic()
            # Host h2 forwards the command to h1, which removes h3 from the cluster.
            reply = hosts[2].send_command(
                "remote", call={"token": token, "on": "h1", "id": "0" * 32, "request": request}
            )
            elapsed_s = time.monotonic() - started_at
            hosts[3].until(
                "the expelled host is disconnected",
                lambda: hosts[3].send_command("ring status")["counts"]["suspect"],
            )
        print(f"expelled in {elapsed_s:.1f} s; {responses}")
        assert (len(reply["members"]), set(responses)) == (3, {"shop"})
        assert all(host.send_command("ring status")["counts"]["alive"] == 3 for host in hosts[:3])


def test_upgrades_event_streams_and_large_uploads_pass_through(shared_proxy: RunningProxy) -> None:
    port = shared_proxy.port
    # First upgrade a connection, as a WebSocket client does.
    head = "GET /{} HTTP/1.1\r\nHost: shop.example.org\r\nAccept-Encoding: identity\r\n{}\r\n"
    with (
        socket.create_connection(("127.0.0.1", port), timeout=60) as tcp_socket,
        tcp_socket.makefile("rb") as response,
    ):
        tcp_socket.sendall(head.format("chat", "Connection: Upgrade\r\nUpgrade: chat\r\n").encode())
        assert b" 101 " in response.readline()
        assert list(iter(response.readline, b"\r\n"))
        tcp_socket.sendall(b"hello\n")
        assert response.readline() == b"HELLO\n"
    with (
        socket.create_connection(("127.0.0.1", port), timeout=60) as tcp_socket,
        tcp_socket.makefile("rb") as response,
    ):
        # The first event must arrive while the application is still holding back the last.
        tcp_socket.sendall(head.format("events", "").encode())
        assert any(line == b"data: first\n" for line in iter(response.readline, b""))
        assert get(port, "shop.example.org", "/continue")[0] == 200
        assert any(line == b"data: last\n" for line in iter(response.readline, b""))
    with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
        connection.request(
            "POST", "/", body=bytes(UPLOAD_BYTES), headers={"Host": "shop.example.org"}
        )
        assert connection.getresponse().read() == str(UPLOAD_BYTES).encode()


def test_a_service_can_respond_while_the_upload_is_running(shared_proxy: RunningProxy) -> None:
    lines = (b"data: first\n", b"data: last\n")
    chunks = [b"%x\r\n%b\r\n" % (len(line), line) for line in lines]
    port = shared_proxy.port
    for headers, first, last in (
        ({"Content-Length": str(sum(map(len, lines)))}, *lines),
        ({"Transfer-Encoding": "chunked"}, chunks[0], chunks[1] + b"0\r\n\r\n"),
    ):
        with closing(http.client.HTTPConnection("shop.example.org")) as connection:
            connection.sock = socket.create_connection(("127.0.0.1", port), timeout=60)
            # A complete upload leaves the connection open for the next request.
            connection.request("POST", "/", b"hello")
            response = connection.getresponse()
            assert (response.read(), response.will_close) == (b"5", False)

            connection.request("POST", "/echo", first, headers)
            with connection.sock.dup() as upload:
                response = connection.getresponse()
                assert response.readline() == lines[0]
                upload.sendall(last)
                assert (response.read(), response.will_close) == (lines[1], True)


@pytest.mark.parametrize("trusted", [[], ["127.0.0.0/8"]])
def test_visitors_cannot_supply_forwarding_headers(root: Root, trusted) -> None:
    forged = dict.fromkeys(("Forwarded", "X_Real_IP"), "192.0.2.66")
    if not trusted:
        names = ("X_Forwarded_Port", "X_Forwarded_Ssl", "X_Forwarded_Host", "Client_IP")
        forged |= dict.fromkeys(names, "192.0.2.66")
    with running_proxy(root, f"trusted-proxies = {trusted}\n") as (host, port, _):
        until_served(host, port)
        chain = "192.0.2.66, 198.51.100.1"
        _, text = get(port, "shop.example.org", "/headers", X_Forwarded_For=chain, **forged)
    client = "198.51.100.1" if trusted else "127.0.0.1"
    assert "192.0.2.66" not in text
    assert f"X-Real-Ip: {client}" in text
    assert f"X-Forwarded-For: {client}" in text


def test_new_certificate_is_used_without_a_restart(root: Root) -> None:
    """HTTP then redirects to HTTPS, unless a trusted load balancer has already terminated TLS."""
    with running_proxy(root, 'trusted-proxies = ["127.0.0.0/8"]\n') as (host, port, https_port):
        until_served(host, port)
        ca_file = install_certificate(root, "shop.example.org")
        host.until(
            "HTTP redirects to HTTPS", lambda: get(port, "shop.example.org", "/a?b=1")[0] == 308
        )
        assert get(port, "shop.example.org", "/a?b=1") == (
            308,
            f"https://shop.example.org:{https_port}/a?b=1",
        )
        assert get(port, "shop.example.org", X_Forwarded_Proto="https") == (200, "shop / https")
        assert get(port, "blog.example.org") == (200, "blog / http")
        context = ssl.create_default_context(cafile=str(ca_file))
        with (
            socket.create_connection(("127.0.0.1", https_port), timeout=60) as tcp_socket,
            context.wrap_socket(tcp_socket, server_hostname="shop.example.org") as connection,
        ):
            connection.sendall(
                b"GET /x HTTP/1.1\r\nHost: shop.example.org\r\nConnection: close\r\n\r\n"
            )
            assert b"".join(iter(lambda: connection.recv(1000), b"")).endswith(b"shop /x https")
        # The proxy serves its own ACME challenges, and forwards unknown ones.
        challenges = root.service("web-server") / "data" / "challenges"
        challenges.mkdir()
        (challenges / "token_1").write_text("token_1.key")
        assert get(port, "shop.example.org", "/.well-known/acme-challenge/token_1") == (
            200,
            "token_1.key",
        )
        assert get(port, "blog.example.org", "/.well-known/acme-challenge/none") == (
            200,
            "blog /.well-known/acme-challenge/none http",
        )
        install_certificate(root, "*.example.org")
        host.until(
            "the wildcard certificate is used", lambda: get(port, "blog.example.org")[0] == 308
        )


def test_valid_wildcard_certificate_is_preferred_to_an_expired_one(root: Root) -> None:
    install_certificate(root, "shop.example.org", days=-1)
    context = ssl.create_default_context(cafile=str(install_certificate(root, "*.example.org")))
    with (
        running_proxy(root) as (_, _, https_port),
        socket.create_connection(("127.0.0.1", https_port), timeout=60) as tcp_socket,
        context.wrap_socket(tcp_socket, server_hostname="shop.example.org") as connection,
    ):
        assert connection.getpeercert()["subjectAltName"] == (("DNS", "*.example.org"),)


def test_requests_move_to_the_new_instance_of_a_restarted_service(
    root: Root, tmp_path: Path
) -> None:
    """No request fails or needs a retry, even though the application exits without draining."""
    application = Application("python", tmp_path, free_port(), drain_s=5)
    application.install_release(root)
    with running_proxy(root) as (host, port, _):
        host.send_command("unload", name="shop")
        host.load("bench/web", warm_up_s=0)
        host.send_command(
            "config apply", group="web.default", body=b'web.domains = "shop.example.org"\n'
        )
        host.until(
            "the application is served", lambda: get(port, "shop.example.org") == (200, "ok")
        )
        load = LoadGenerator(port, rate=100, upload_s=1)
        with load.running():
            host.until("a WebSocket is open", lambda: load.websocket_connect_times_s)
            for _ in range(2):  # The second restart ends the first one's health-check period.
                host.send_command("restart", name="web", wait_s=60)
            host.until(
                "the WebSocket has reconnected", lambda: len(load.websocket_connect_times_s) > 1
            )
        assert load.failed == {}
        assert load.results[RETRIED] == 0


def test_error_response_names_the_relevant_setting(root: Root) -> None:
    with running_proxy(root, "wait-s = 1\nheader-kb = 8\nupload-mb = 1\n") as (host, port, _):
        until_served(host, port)
        status, text = get(port, "shop.example.org", Cookie="x" * 9000)
        assert (status, "are 9 KiB, more than 8 (header-kb of the web server)" in text) == (
            431,
            True,
        ), text
        # An upload of exactly 1 MiB passes. One more byte is rejected with the setting's name.
        for size, chunked, status in (
            (1 << 20, False, 200),
            (1 + (1 << 20), False, 413),
            (1 + (1 << 20), True, 413),
        ):
            with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
                with suppress(ConnectionError):  # The proxy responds before the upload ends.
                    connection.request(
                        "POST",
                        "/",
                        body=iter([bytes(size)]) if chunked else bytes(size),
                        headers={"Host": "shop.example.org"},
                    )
                response = connection.getresponse()
                assert (response.status, b"upload-mb" in response.read()) == (status, status == 413)
        status, text = get(port, "shop.example.org", "/breaks")
        assert (status, "closed the connection" in text) == (502, True), text
        host.send_command("stop", name="shop", wait_s=60)
        host.until(
            "the application is unavailable", lambda: get(port, "shop.example.org")[0] == 503
        )
        assert "within 1 s (wait-s of the web server)" in get(port, "shop.example.org")[1]
        log = root.service("web-server")
        host.until(
            "the error is logged",
            lambda: any("header-kb" in path.read_text() for path in log.glob("logs/*.log")),
        )


def test_a_request_cannot_leave_the_published_paths(root: Root) -> None:
    with running_proxy(root) as (host, port, _):
        until_served(host, port)
        host.send_command("config apply", group="shop.default", body=b'web.paths = "/public"\n')
        host.until(
            "only one path is published",
            lambda: get(port, "shop.example.org", "/private")[0] == 404,
        )
        for rest in (
            "../private",
            "%2e%2E/private",
            "..%2fprivate",
            "..%5cprivate",
            "..;/private",
            "a%2fb/../../private",
            "..",
        ):
            assert get(port, "shop.example.org", f"/public/{rest}")[0] == 400, rest
        for path in ("/public/a..b/...", "/public/a%2Fb", "/public?next=/../x"):
            assert get(port, "shop.example.org", path) == (200, f"shop {path} http")
        # An application that publishes all paths receives them unchanged.
        assert get(port, "blog.example.org", "/a/../b") == (200, "blog /a/../b http")


def test_logs_contain_neither_query_strings_nor_headers(shared_proxy: RunningProxy) -> None:
    """A truncated response is logged twice: in the access log, and as a warning."""

    def read_logs() -> str:
        return "".join(
            path.read_text() for path in host.root.service("web-server").glob("logs/*.log")
        )

    host, port, _ = shared_proxy
    assert get(port, "shop.example.org", "/reset?token=S3CRET") == (
        200,
        "shop /reset?token=S3CRET http",
    )
    with suppress(http.client.HTTPException, ConnectionError):
        get(port, "shop.example.org", "/truncated?S3CRET", X_Api_Key="S3CRET")
    host.until(
        "all requests are logged",
        lambda: "/reset" in read_logs() and read_logs().count("/truncated") >= 2,
    )
    assert "S3CRET" not in read_logs()


def test_the_etag_of_a_compressed_response_works_in_if_match(shared_proxy: RunningProxy) -> None:
    def send(method: str, headers: dict[str, str]) -> tuple[str | None, bytes]:
        with closing(http.client.HTTPConnection("127.0.0.1", port, timeout=60)) as connection:
            connection.request(method, "/document", headers={"Host": "shop.example.org", **headers})
            response = connection.getresponse()
            return response.getheader("ETag"), response.read()

    port = shared_proxy.port
    for encoding in ("gzip", "zstd"):
        etag, _ = send("GET", {"Accept-Encoding": encoding})
        assert etag == f'"v1-{encoding}"'
        assert send("PUT", {"If-Match": etag})[1] == b'"v1"'
    # The encoding suffix is removed only from the end of a strong ETag.
    assert (
        send("PUT", {"If-Match": '"a-gzip", W/"b-gzip", "c-gzip-1", "d-zstd"'})[1]
        == b'"a", W/"b-gzip", "c-gzip-1", "d"'
    )


def test_the_static_directories_of_a_package_are_served(root: Root) -> None:
    package = root.path / "pkgs/t/shop/1.0/20260101000000"
    (package / "service.toml").write_text(f'{READY}[static]\n"/js" = "public"\n')
    (package / "public" / "link.js").symlink_to("../private.js")
    with running_proxy(root) as (host, port, _):
        until_served(host, port)
        host.until(
            "the file is served",
            lambda: get(port, "shop.example.org", "/js/0.js") == (200, "script 0"),
        )
        for path in ("missing.js", ".0.js", "../private.js", "%2e%2e/private.js", "link.js"):
            assert get(port, "shop.example.org", f"/js/{path}")[0] == 404, path
        assert get(port, "blog.example.org", "/js/0.js")[0] == 404


def test_assets_of_the_previous_release_are_served_for_an_hour(root: Root) -> None:
    """Pages that were opened before an update may still request the old scripts."""
    with running_proxy(root) as (host, port, _):
        until_served(host, port)
        assert get(port, "shop.example.org", "/js/0.js")[0] == 404, (
            "the proxy must not serve assets of the current release itself"
        )
        old_package = root.path / "pkgs/t/shop/1.0/20260101000000"
        (old_package / "public" / "link.js").symlink_to("../private.js")
        install_application(root, "shop", 1)
        host.load("t/shop", force=True)
        host.until(
            "the old asset is served",
            lambda: get(port, "shop.example.org", "/js/0.js") == (200, "script 0"),
        )
        host.send_command("restart", name="web-server", wait_s=60)
        host.until(
            "the old proxy instance has exited",
            lambda: "earlier" not in host.service_status("web-server"),
        )
        assert get(port, "shop.example.org", "/js/0.js") == (200, "script 0")
        # Source maps, hidden files and files outside the asset directory are never served.
        for path in ("0.js.map", ".0.js", "../private.js", "%2e%2e/private.js", "link.js"):
            assert get(port, "shop.example.org", f"/js/{path}")[0] == 404, path
        assert get(port, "blog.example.org", "/js/0.js")[0] == 404
        host.send_command("stop", name="web-server", wait_s=60)
        # Pretend that the old release was replaced 61 minutes ago.
        record = root.service("web-server") / "data" / "state" / "assets.json"
        earlier = (datetime.fromtimestamp(clock.wall(), UTC) - timedelta(minutes=61)).isoformat()
        record.write_text(
            json.dumps(
                [
                    entry | {"ended": earlier} if "ended" in entry else entry
                    for entry in json.loads(record.read_text())
                ]
            )
        )
        host.send_command("start", name="web-server", wait_s=60)
        until_served(host, port)
        assert get(port, "shop.example.org", "/js/0.js")[0] == 404


def test_http3_is_advertised_and_its_requests_survive_a_proxy_restart(
    root: Root, tmp_path: Path
) -> None:
    """The upload must complete even though the kernel delivers its packets to the new instance."""
    client, server = (
        tmp_path / "client",
        Path(builder.runtimes.included.__file__).with_name("plans") / "web-server" / "server",
    )
    subprocess.run(
        [
            "go",
            "build",
            "-C",
            server,
            "-trimpath",
            "-o",
            client,
            Path(__file__).with_name("http3_client.go"),
        ],
        check=True,
        env=os.environ | {"CGO_ENABLED": "0"},
    )
    ca_file = install_certificate(root, "shop.example.org")
    with running_proxy(root, "redirect-to-https = false\n") as (host, port, https_port):
        until_served(host, port)
        with (
            socket.create_connection(("127.0.0.1", https_port), timeout=60) as tcp_socket,
            ssl.create_default_context(cafile=str(ca_file)).wrap_socket(
                tcp_socket, server_hostname="shop.example.org"
            ) as connection,
        ):
            connection.sendall(b"GET / HTTP/1.1\r\nHost: shop.example.org\r\n\r\n")
            assert f'Alt-Svc: h3=":{https_port}"'.encode() in connection.recv(10_000)
        command, body = (
            [client, ca_file, f"127.0.0.1:{https_port}", "https://shop.example.org/", "1000000"],
            "x" * 1_000_000,
        )
        with subprocess.Popen(
            command, stdin=subprocess.PIPE, stdout=subprocess.PIPE, text=True
        ) as upload:
            assert upload.stdout.readline() == "connected\n"
            host.send_command("restart", name="web-server", wait_s=60)
            host.until(
                "the old proxy instance is stopping",
                lambda: (
                    host.service_status("web-server").get("earlier", {}).get("state") == "stopping"
                ),
            )
            # A new upload and the pending one both complete. The response is the body's size.
            assert subprocess.check_output(command, input=body, text=True) == "connected\n1000000"
            assert (upload.communicate(body)[0], upload.returncode) == ("1000000", 0)


def test_unknown_tls_name_is_rejected_without_requesting_a_certificate(
    shared_proxy: RunningProxy,
) -> None:
    host, _, https_port = shared_proxy
    with (
        socket.create_connection(("127.0.0.1", https_port), timeout=60) as tcp_socket,
        pytest.raises(ssl.SSLError, match="alert"),
    ):
        ssl.create_default_context().wrap_socket(tcp_socket, server_hostname="other.example.org")
    assert not any(
        "obtain" in path.read_text() for path in host.root.service("web-server").glob("logs/*.log")
    )


def test_configuration_that_caddy_rejects_is_rolled_back_before_serving(root: Root) -> None:
    with running_proxy(root) as (host, port, https_port):
        settings = (
            f'http-port = {port}\nhttps-port = {https_port}\ntrusted-proxies = ["10.0.0.0/33"]\n'
        )
        with suppress(SteadError):
            host.send_command("config apply", group="web-server.default", body=settings.encode())
        host.until("the configuration is rolled back", lambda: "rolled back" in host.log())
        assert [
            line
            for line in host.log().splitlines()
            if "rolled back" in line and "10.0.0.0/33" in line
        ], host.log()
        # Only the original instance has ever become ready.
        assert host.log().count("web-server: ready: the service reported") == 1


def set_rules(host: RealSupervisor, rules: str) -> None:
    body = f"[sites.shop]\n{rules}".encode()
    host.send_command("config apply", group="web-server.default", body=body, wait_s=60)


def test_https_redirect_to_the_canonical_domain_waits_for_its_certificate(root: Root) -> None:
    with running_proxy(root) as (host, port, https_port):
        domains = b'web.domains = "shop.example.org,www.example.org"'
        host.send_command("config apply", group="shop.default", body=domains, wait_s=60)
        set_rules(host, 'canonical-domain = "www.example.org"')

        def await_redirect(location):
            host.until(location, lambda: get(port, "shop.example.org") == (308, location))

        await_redirect("http://www.example.org/")
        install_certificate(root, "shop.example.org")
        await_redirect(f"https://shop.example.org:{https_port}/")
        install_certificate(root, "www.example.org")
        await_redirect(f"https://www.example.org:{https_port}/")


def test_a_site_has_a_canonical_domain_access_rules_and_a_maintenance_page(root: Root) -> None:
    with running_proxy(root) as (host, port, _):
        until_served(host, port)
        pid = host.service_status("web-server")["pid"]
        domains = b'web.domains = "shop.example.org,www.example.org"'
        host.send_command("config apply", group="shop.default", body=domains, wait_s=60)
        set_rules(host, 'canonical-domain = "shop.example.org"')
        redirect = (308, "http://shop.example.org/a?b")
        host.until("the proxy redirects", lambda: get(port, "www.example.org", "/a?b") == redirect)

        set_rules(host, 'allow-from = ["192.0.2.0/24"]')
        assert get(port, "shop.example.org", X_Forwarded_For="192.0.2.1")[0] == 403
        set_rules(host, f'password-sha256 = "{hashlib.sha256(b"open").hexdigest()}"')
        for password, status in (("wrong", 401), ("", 401), ("open", 200)):
            login = base64.b64encode(f"any:{password}".encode()).decode()
            assert get(port, "shop.example.org", Authorization=f"Basic {login}")[0] == status
        assert get(port, "blog.example.org")[0] == 200

        # A probe passes the rules, but learns only the status of the home page.
        assert get(port, "shop.example.org", Stead_Probe="1") == (200, "")
        assert get(port, "shop.example.org", "/a", Stead_Probe="1")[0] == 401
        assert get(port, "shop.example.org", Stead_Probe="1", X_Forwarded_For="::2")[0] == 401

        set_rules(host, 'allow-from = ["127.0.0.1"]\nmaintenance = "Back soon"')
        status, page = get(port, "shop.example.org")
        assert (status, "Back soon" in page) == (503, True)
        # None of the changes has restarted the proxy.
        assert host.service_status("web-server")["pid"] == pid
