"""Connections of the standard library, directly and through a proxy."""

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

NAME = "server.invalid"  # only the proxy knows it
MAKE_CERTIFICATE = (
    "openssl req -x509 -newkey ec -pkeyopt ec_paramgen_curve:prime256v1 -nodes -days 2 -subj "
    f"/CN={NAME}"
)


class Server(BaseHTTPRequestHandler):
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
    with ThreadingHTTPServer(("127.0.0.1", 0), Server) as running:
        if context is not None:
            running.socket = context.wrap_socket(
                running.socket, server_side=True, do_handshake_on_connect=False
            )
        thread = Thread(target=running.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield running.server_address
        finally:
            running.shutdown()
            thread.join()


def ask(url, **options):
    with closing(create_connection(url, timeout_s=20, **options)) as opened:
        opened.request("GET", "/x?y")
        return opened.getresponse().read().decode()


def through(proxy):
    return parse(proxy.url.replace("//", "//ann:secret@"), "HTTPS_PROXY")


def test_an_http_server_is_asked_directly_or_by_its_whole_url():
    """The server never sees the proxy's password."""
    with serving() as place, forward_proxy() as proxy:
        proxy.names[NAME] = place
        assert ask(f"http://127.0.0.1:{place[1]}/") == f"/x?y 127.0.0.1:{place[1]} None"
        assert ask(f"http://{NAME}/", proxy=through(proxy)) == f"/x?y {NAME} None"
    assert (proxy.asked, proxy.logins) == ([f"GET http://{NAME}/x?y"], ["Basic YW5uOnNlY3JldA=="])


def test_only_the_named_addresses_are_used():
    """They were checked, and the name may lead elsewhere a moment later."""
    with serving() as place:
        assert (
            ask(f"http://{NAME}:{place[1]}/", addresses=["127.0.0.1"])
            == f"/x?y {NAME}:{place[1]} None"
        )


@pytest.mark.skipif(shutil.which("openssl") is None, reason="needs the openssl program")
def test_an_https_server_is_reached_through_a_tunnel(tmp_path):
    """The proxy sees its name only, and the certificate is checked for that name."""
    words = [
        *MAKE_CERTIFICATE.split(),
        "-keyout",
        "key.pem",
        "-out",
        "cert.pem",
        "-addext",
        f"subjectAltName=DNS:{NAME}",
    ]
    subprocess.run(words, cwd=tmp_path, check=True, capture_output=True)
    own = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
    own.load_cert_chain(tmp_path / "cert.pem", tmp_path / "key.pem")
    trusting = ssl.create_default_context(cafile=str(tmp_path / "cert.pem"))
    with serving(own) as place, forward_proxy() as proxy:
        proxy.names |= {NAME: place, "other.invalid": place}
        assert (
            ask(f"https://{NAME}/", proxy=through(proxy), context=trusting) == f"/x?y {NAME} None"
        )
        assert (proxy.asked, proxy.logins) == ([f"CONNECT {NAME}:443"], ["Basic YW5uOnNlY3JldA=="])
        with pytest.raises(ssl.SSLCertVerificationError):
            ask("https://other.invalid/", proxy=through(proxy), context=trusting)


@pytest.mark.parametrize(
    ("status", "words"),
    [
        (407, "requires a valid user name and password"),
        (502, "cannot reach the server: status 502"),
    ],
)
def test_a_proxy_that_refuses_is_named_without_its_password(status, words):
    with forward_proxy() as proxy:
        proxy.status = status
        with pytest.raises(ProxyError) as caught:
            ask(f"https://{NAME}/", proxy=through(proxy))
    assert (caught.value.status, describe_network_error(caught.value)) == (
        status,
        f"the {through(proxy)} {words}",
    )


def test_a_connection_that_fails_leaves_no_socket_open():
    """Also while its error is kept, with all that the standard library has left there."""

    def sockets():
        return sum(path.is_socket() for path in Path("/proc/self/fd").iterdir())

    with forward_proxy() as proxy:
        proxy.status = 502
        before = sockets()
        with pytest.raises(ProxyError) as caught:
            create_connection(f"https://{NAME}/", timeout_s=20, proxy=through(proxy)).connect()
    assert sockets() < before  # the proxy's own has gone, too
    assert caught.value.status == 502


def test_a_proxy_that_does_not_answer_is_named():
    with closing(socket.socket()) as closed:
        closed.bind(("127.0.0.1", 0))  # and does not listen
        place = f"127.0.0.1:{closed.getsockname()[1]}"
        with pytest.raises(
            ProxyError,
            match=f"the proxy {place} in HTTP_PROXY cannot be reached: connection refused",
        ):
            ask(f"http://{NAME}/", proxy=parse(place, "HTTP_PROXY"))
