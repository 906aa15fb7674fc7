"""Tests for the aiohttp-based `HttpClient`, both direct and through a proxy."""

import socket
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from steadlib.http.network_error import ProxyError, describe_network_error
from steadlib.http.session import HttpClient
from tests.support.forward_proxy import forward_proxy

pytestmark = pytest.mark.asyncio
HOSTNAME = "server.invalid"  # Only the proxy can resolve this name.


class Handler(BaseHTTPRequestHandler):
    """A handler that sets a cookie, and echoes the Cookie header or else the User-Agent,
    "stead".
    """

    def do_GET(self):
        body = self.headers.get("Cookie", "").encode() or self.headers["User-Agent"].encode()
        self.send_response(302 if self.path == "/moved" else 200)
        self.send_header("Set-Cookie", "a=b")
        self.send_header("Location", "/")
        self.send_header("Content-Length", str(len(body)))
        self.end_headers()
        self.wfile.write(body)

    def log_message(self, *_):
        pass


@pytest.fixture
def server():
    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as httpd:
        thread = Thread(target=httpd.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield httpd.server_address
        finally:
            httpd.shutdown()
            thread.join()


async def test_remote_host_uses_the_proxy_and_loopback_does_not(server):
    """The proxy is chosen per request, because one client talks to several servers."""
    with forward_proxy() as proxy:
        proxy.names[HOSTNAME] = server
        environ = {"http_proxy": proxy.url.replace("//", "//ann:secret@")}
        async with HttpClient(timeout_s=20, environ=environ) as client:
            proxied = await client.request("GET", f"http://{HOSTNAME}/x", limit=100)
            direct = await client.request("GET", f"http://127.0.0.1:{server[1]}/x", limit=100)
    assert (proxied.body, direct.body) == (b"stead", b"stead")
    assert proxy.asked == [f"GET http://{HOSTNAME}/x"]
    assert proxy.logins == ["Basic YW5uOnNlY3JldA=="]  # ann:secret


async def test_cookies_are_not_kept_and_redirects_not_followed(server):
    async with HttpClient(timeout_s=20, environ={}) as client:
        for _ in range(2):
            response = await client.request("GET", f"http://127.0.0.1:{server[1]}/moved", limit=5)
            assert (response.status, response.body) == (302, b"stead")
        with pytest.raises(OSError, match="larger than 4 bytes"):
            await client.request("GET", f"http://127.0.0.1:{server[1]}/", limit=4)


@pytest.mark.parametrize(
    ("status", "message"),
    [
        (407, "requires a valid user name and password"),
        (502, "cannot reach the server"),
        (403, "refused to connect"),
    ],
)
async def test_proxy_refusal_is_reported_without_secrets(status, message):
    with forward_proxy() as proxy:
        proxy.status = status
        environ = {"HTTPS_PROXY": proxy.url.replace("//", "//ann:secret@")}
        async with HttpClient(timeout_s=20, environ=environ) as client:
            with pytest.raises(ProxyError) as caught:
                await client.request("GET", f"https://{HOSTNAME}/token-in-the-path")
    assert caught.value.status == status
    assert f"in HTTPS_PROXY {message}" in describe_network_error(caught.value)
    assert "secret" not in str(caught.value)
    assert "token-in-the-path" not in str(caught.value)


async def test_unreachable_proxy_is_reported():
    with closing(socket.socket()) as closed:
        closed.bind(("127.0.0.1", 0))  # Without listen(), connections are refused.
        proxy = f"127.0.0.1:{closed.getsockname()[1]}"
        async with HttpClient(
            timeout_s=20, environ={"HTTP_PROXY": f"ann:secret@{proxy}"}
        ) as client:
            with pytest.raises(ProxyError) as caught:
                await client.request("GET", f"http://{HOSTNAME}/")
    assert (
        describe_network_error(caught.value)
        == f"the proxy {proxy} in HTTP_PROXY cannot be reached: connection refused"
    )


async def test_invalid_response_error_omits_the_url(server):
    """A webhook URL often contains a secret."""
    with closing(socket.create_server(("127.0.0.1", 0))) as listening:

        def send_garbage():
            connection, _ = listening.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(b"HTTP/9 nonsense\r\n\r\n")

        thread = Thread(target=send_garbage)
        thread.start()
        async with HttpClient(timeout_s=20, environ={}) as client:
            with pytest.raises(OSError, match="invalid response") as caught:
                await client.request(
                    "GET", f"http://127.0.0.1:{listening.getsockname()[1]}/hooks/secret"
                )
        thread.join()
    assert "secret" not in str(caught.value)
