"""Serve a host's dashboard on a loopback port of this machine, with a link that signs in to it."""

from __future__ import annotations

import hmac
import secrets
import threading
from collections.abc import Iterator, Mapping
from contextlib import ExitStack, closing, contextmanager
from http import HTTPStatus
from http.client import HTTPException, HTTPResponse
from http.server import BaseHTTPRequestHandler
from socketserver import BaseRequestHandler, ThreadingTCPServer
from typing import Final
from urllib.parse import urlencode

from stead.hosts.ssh import Ssh
from steadlib.cli.console import warn
from steadlib.errors import UnavailableError
from steadlib.http.connection import LOOPBACK, create_connection
from supervisor.model.settings import HTTP_PORT

RESPONSE_TIMEOUT_S: Final = 15.0


class LocalServer(ThreadingTCPServer):
    allow_reuse_address = True
    daemon_threads = True


@contextmanager
def serve_dashboard(ssh: Ssh, token: str, page: str) -> Iterator[str]:
    """Forward the dashboard, and yield a link that signs in and opens a page."""

    class Relay(BaseRequestHandler):
        def handle(self) -> None:
            ssh.relay(self.request, HTTP_PORT)

    # The links in notifications use the same port as the host.
    with serve(Relay, preferred_port=HTTP_PORT) as port, ExitStack() as stack:
        try:
            link = stack.enter_context(serve_signed_in(port, token, page))
        except (OSError, HTTPException) as error:
            raise UnavailableError(
                f"the dashboard of {ssh.login.label}",
                f"is not available through SSH: {error}",
                next=(
                    "check that the host's sshd_config has AllowTcpForwarding yes, and that its "
                    f"supervisor listens on {LOOPBACK}:{HTTP_PORT}"
                ),
            ) from error
        yield link


@contextmanager
def serve_signed_in(port: int, token: str, page: str) -> Iterator[str]:
    """Yield a link that signs in to the dashboard on a loopback port, and opens a page."""
    cookie, page = sign_in(port, token, page)
    with serve_one_time_link(cookie, f"http://{LOOPBACK}:{port}{page}") as link:
        yield link


@contextmanager
def serve(handler: type[BaseRequestHandler], preferred_port: int = 0) -> Iterator[int]:
    """Accept loopback connections in a thread, and yield the port."""
    try:
        server = LocalServer((LOOPBACK, preferred_port), handler)
    except OSError:
        server = LocalServer((LOOPBACK, 0), handler)
    with server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield server.server_address[1]
        finally:
            server.shutdown()


def sign_in(port: int, token: str, page: str) -> tuple[str, str]:
    """Return the Set-Cookie header of a new session, and `page` or "/" if the host lacks it."""
    form = urlencode({"token": token})
    response = request(port, "/sign-in", {"Origin": f"http://{LOOPBACK}:{port}"}, form)
    if not (cookie := response.getheader("Set-Cookie")):
        raise HTTPException(f"signing in failed with status {response.status}")
    has_page = request(port, page, {"Cookie": cookie.partition(";")[0]}).status == HTTPStatus.OK
    return cookie, page if has_page else "/"


def request(
    port: int, path: str, headers: Mapping[str, str], form: str | None = None
) -> HTTPResponse:
    url = f"http://{LOOPBACK}:{port}"
    with closing(create_connection(url, timeout_s=RESPONSE_TIMEOUT_S)) as connection:
        connection.request("POST" if form else "GET", path, form, headers)
        with connection.getresponse() as response:
            return response


@contextmanager
def serve_one_time_link(cookie: str, destination: str) -> Iterator[str]:
    """Yield a URL that sets a cookie and redirects to `destination`, only once.

    The link is not reusable, because other users of this machine can read the browser's command
    line. The cookie reaches the dashboard, because browsers send it to every port of a host.
    """
    path = f"/{secrets.token_urlsafe()}"
    first_use = threading.Lock()

    class LinkHandler(BaseHTTPRequestHandler):
        timeout = RESPONSE_TIMEOUT_S

        def do_GET(self) -> None:
            if not hmac.compare_digest(self.path.encode(), path.encode()):
                self.send_error(HTTPStatus.NOT_FOUND)
            elif first_use.acquire(blocking=False):
                self.send_response(HTTPStatus.SEE_OTHER)
                self.send_header("Location", destination)
                self.send_header("Set-Cookie", cookie)
                self.send_header("Cache-Control", "no-store")
                self.end_headers()
            else:
                warn("the link was opened again; if you are not signed in, restart this command")
                self.send_error(HTTPStatus.GONE, "This link has already been used")

        def log_message(self, *_: object) -> None:
            """Do not log requests."""

    with serve(LinkHandler) as port:
        yield f"http://{LOOPBACK}:{port}{path}"
