"""Tests for `http.client` connections, both direct and through a proxy."""

import shutil
import socket
import ssl
import subprocess
from contextlib import closing, contextmanager
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from pathlib import Path
from threading import Thread

import pytest

from steadlib.http.connection import create_connection
from steadlib.http.network_error import ProxyError, describe_network_error
from steadlib.http.proxy import parse
from tests.support.forward_proxy import forward_proxy

HOSTNAME = "server.invalid"  # Only the proxy can resolve this name.
MAKE_CERTIFICATE = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj "
    f"/CN={HOSTNAME}"
)


class EchoHandler(BaseHTTPRequestHandler):
    """A handler that echoes the path and the Host and Proxy-Authorization headers (or None)."""

    def do_GET(self):
        body = f"{self.path} {self.headers['Host']} {self.headers['Proxy-Authorization']}".encode()
        self.send_response(200)
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@contextmanager
def serving(context=None):
    with ThreadingHTTPServer(("127.0.0.1", 0), EchoHandler) as httpd:
        if context is not None:
            httpd.socket = context.wrap_socket(
                httpd.socket, server_side=True, do_handshake_on_connect=False
            )
        thread = Thread(target=httpd.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield httpd.server_address
        finally:
            httpd.shutdown()
            thread.join()


def fetch(url, **options):
    with closing(create_connection(url, timeout_s=20, **options)) as connection:
        connection.request("GET", "/x?y")
        return connection.getresponse().read().decode()


def with_credentials(proxy):
    return parse(proxy.url.replace("//", "//ann:secret@"), "HTTPS_PROXY")


def test_http_request_works_directly_and_through_a_proxy():
    """The server never sees the proxy's password."""
    with serving() as address, forward_proxy() as proxy:
        proxy.names[HOSTNAME] = address
        assert fetch(f"http://127.0.0.1:{address[1]}/") == f"/x?y 127.0.0.1:{address[1]} None"
        assert (
            fetch(f"http://{HOSTNAME}/", proxy=with_credentials(proxy)) == f"/x?y {HOSTNAME} None"
        )
    assert (proxy.asked, proxy.logins) == (
        [f"GET http://{HOSTNAME}/x?y"],
        ["Basic YW5uOnNlY3JldA=="],  # ann:secret
    )


def test_connection_uses_the_given_addresses_without_dns():
    """The caller has validated these addresses, and a second lookup could return different ones."""
    with serving() as address:
        assert (
            fetch(f"http://{HOSTNAME}:{address[1]}/", addresses=["127.0.0.1"])
            == f"/x?y {HOSTNAME}:{address[1]} None"
        )


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs the openssl program")
def test_an_https_server_is_reached_through_a_tunnel(tmp_path):
    """The proxy sees only the host name, and the certificate is verified against that name."""
    command = [
        *MAKE_CERTIFICATE.split(),
        "-keyout",
        "key.pem",
        "-out",
        "cert.pem",
        "-addext",
        f"subjectAltName=DNS:{HOSTNAME}",
    ]
    subprocess.run(command, cwd=tmp_path, check=True, capture_output=True)
    server_context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    server_context.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    client_context = ssl.create_default_context(cafile=str(tmp_path / "cert.pem"))
    with serving(server_context) as address, forward_proxy() as proxy:
        proxy.names |= {HOSTNAME: address, "other.invalid": address}
        assert (
            fetch(f"https://{HOSTNAME}/", proxy=with_credentials(proxy), context=client_context)
            == f"/x?y {HOSTNAME} None"
        )
        assert (proxy.asked, proxy.logins) == (
            [f"CONNECT {HOSTNAME}:443"],
            ["Basic YW5uOnNlY3JldA=="],  # ann:secret
        )
        with pytest.raises(ssl.SSLCertVerificationError):
            fetch("https://other.invalid/", proxy=with_credentials(proxy), context=client_context)


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (407, "requires a valid user name and password"),
        (502, "cannot reach the server: status 502"),
    ],
)
def test_proxy_refusal_is_reported_without_the_password(status, message):
    with forward_proxy() as proxy:
        proxy.status = status
        with pytest.raises(ProxyError) as caught:
            fetch(f"https://{HOSTNAME}/", proxy=with_credentials(proxy))
    assert (caught.value.status, describe_network_error(caught.value)) == (
        status,
        f"the {with_credentials(proxy)} {message}",
    )


def test_a_connection_that_fails_leaves_no_socket_open():
    """This holds even while the exception and its traceback are still referenced."""

    def count_sockets():
        return sum(path.is_socket() for path in Path("/proc/self/fd").iterdir())

    with forward_proxy() as proxy:
        proxy.status = 502
        before = count_sockets()
        with pytest.raises(ProxyError) as caught:
            create_connection(
                f"https://{HOSTNAME}/", timeout_s=20, proxy=with_credentials(proxy)
            ).connect()
    assert count_sockets() < before  # The proxy's listening socket has been closed too.
    assert caught.value.status == 502


def test_unreachable_proxy_is_reported():
    with closing(socket.socket()) as closed:
        closed.bind(("127.0.0.1", 0))  # Without listen(), connections are refused.
        address = f"127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(
            ProxyError,
            match=f"the proxy {address} in HTTP_PROXY cannot be reached: connection refused",
        ):
            fetch(f"http://{HOSTNAME}/", proxy=parse(address, "HTTP_PROXY"))
