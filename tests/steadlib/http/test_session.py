"""Small requests with aiohttp, directly and through a proxy."""

import socket
from contextlib import closing
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest

from steadlib.http.network_error import ProxyError, describe_network_error
from steadlib.http.session import HttpClient
from tests.support.forward_proxy import forward_proxy

pytestmark = pytest.mark.asyncio
NAME = "server.invalid"  # only the proxy knows it


class Server(BaseHTTPRequestHandler):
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
    with ThreadingHTTPServer(("127.0.0.1", 0), Server) as running:
        thread = Thread(target=running.serve_forever, kwargs={"poll_interval": 0.01})
        thread.start()
        try:
            yield running.server_address
        finally:
            running.shutdown()
            thread.join()


async def test_a_server_elsewhere_is_asked_through_the_proxy_and_this_host_directly(server):
    """Each request chooses: one client talks to several servers."""
    with forward_proxy() as proxy:
        proxy.names[NAME] = server
        environ = {"http_proxy": proxy.url.replace("//", "//ann:secret@")}
        async with HttpClient(timeout_s=20, environ=environ) as client:
            there = await client.request("GET", f"http://{NAME}/x", limit=100)
            here = await client.request("GET", f"http://127.0.0.1:{server[1]}/x", limit=100)
    assert (there.body, here.body) == (b"stead", b"stead")
    assert proxy.asked == [f"GET http://{NAME}/x"]
    assert proxy.logins == ["Basic YW5uOnNlY3JldA=="]


async def test_cookies_are_not_kept_and_redirects_not_followed(server):
    async with HttpClient(timeout_s=20, environ={}) as client:
        for _ in range(2):
            answer = await client.request("GET", f"http://127.0.0.1:{server[1]}/moved", limit=5)
            assert (answer.status, answer.body) == (302, b"stead")
        with pytest.raises(OSError, match="larger than 4 bytes"):
            await client.request("GET", f"http://127.0.0.1:{server[1]}/", limit=4)


@pytest.mark.parametrize(
    ("status", "words"),
    [
        (407, "requires a valid user name and password"),
        (502, "cannot reach the server"),
        (403, "refused to connect"),
    ],
)
async def test_a_proxy_that_refuses_is_named_without_its_password(status, words):
    """To look at the server would not help."""
    with forward_proxy() as proxy:
        proxy.status = status
        environ = {"HTTPS_PROXY": proxy.url.replace("//", "//ann:secret@")}
        async with HttpClient(timeout_s=20, environ=environ) as client:
            with pytest.raises(ProxyError) as caught:
                await client.request("GET", f"https://{NAME}/token-in-the-path")
    assert caught.value.status == status
    assert f"in HTTPS_PROXY {words}" in describe_network_error(caught.value)
    assert "secret" not in str(caught.value)
    assert "token-in-the-path" not in str(caught.value)


async def test_a_proxy_that_does_not_answer_is_named():
    with closing(socket.socket()) as closed:
        closed.bind(("127.0.0.1", 0))  # and does not listen
        proxy = f"127.0.0.1:{closed.getsockname()[1]}"
        async with HttpClient(
            timeout_s=20, environ={"HTTP_PROXY": f"ann:secret@{proxy}"}
        ) as client:
            with pytest.raises(ProxyError) as caught:
                await client.request("GET", f"http://{NAME}/")
    assert (
        describe_network_error(caught.value)
        == f"the proxy {proxy} in HTTP_PROXY cannot be reached: connection refused"
    )


async def test_what_is_no_http_is_an_error_without_the_url(server):
    """The address of a webhook is often its password."""
    with closing(socket.create_server(("127.0.0.1", 0))) as listening:

        def answer():
            connection, _ = listening.accept()
            with connection:
                connection.recv(4096)
                connection.sendall(b"HTTP/9 nonsense\r\n\r\n")

        thread = Thread(target=answer)
        thread.start()
        async with HttpClient(timeout_s=20, environ={}) as client:
            with pytest.raises(OSError, match="invalid response") as caught:
                await client.request(
                    "GET", f"http://127.0.0.1:{listening.getsockname()[1]}/hooks/secret"
                )
        thread.join()
    assert "secret" not in str(caught.value)
