"""The `stead open` command, which opens a project's dashboard through an SSH tunnel."""

from __future__ import annotations

import hmac
import http.client
import re
import secrets
import socket
import threading
import webbrowser
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from http import HTTPStatus
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from typing import Final

import click

from stead.project.cli.operate import connect_hosts, host_option
from stead.project.cli.options import env_option
from stead.project.hosts import Host
from stead.project.preflight import PROGRAM
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines
from steadlib.cli.options import json_option
from steadlib.errors import SteadError, UnavailableError
from supervisor.base.control.messages import OperatorRole
from supervisor.model.messages.access import OPERATOR_COOKIE, CreateOperatorToken
from supervisor.model.settings import HTTP_PORT

LOOPBACK: Final = "127.0.0.1"
TOKEN_LIFETIME_S: Final = 12 * 3600.0
RESPONSE_TIMEOUT_S: Final = 10.0


@declare.command(
    "open",
    "Open this project's dashboard in a browser",
    section=declare.Section.DEPLOY,
    synonyms="dashboard ui",
)
@click.option("--no-browser", is_flag=True, help="Only print the sign-in link.")
@host_option
@env_option
@json_option
def open_dashboard(environment: str, host: str | None, *, no_browser: bool, as_json: bool) -> None:
    """Forward the dashboard of a host to this machine over SSH, and sign in to it.

    The printed link works once. The dashboard is available until you press Ctrl-C, and for at most
    12 hours.

    Example:  stead open
    """
    with connect_hosts(environment, host=host) as hosts:
        target = hosts.choose_running_host()
        port = choose_local_port()
        with (
            target.ssh.forward_port(port, HTTP_PORT) as tunnel,
            create_token(target, hosts.user_name) as token,
        ):
            page = find_first_page(target.label, port, token, hosts.project.service)
            with serve_sign_in_link(token, f"http://{LOOPBACK}:{port}{page}") as link:
                if as_json:
                    show_json({"url": link})
                else:
                    show_lines([link])
                say(f"forwarding the dashboard of {target.label}; press Ctrl-C to stop")
                if not no_browser:
                    # With some browsers, this call returns only when the browser exits.
                    threading.Thread(target=webbrowser.open, args=(link,), daemon=True).start()
                with suppress(KeyboardInterrupt):
                    tunnel.wait()
                    raise UnavailableError(
                        target.label, "closed the connection", next="run the command again"
                    )


def choose_local_port() -> int:
    """Return a free port, preferring the one that the links in notifications use."""
    try:
        listener = socket.create_server((LOOPBACK, HTTP_PORT))
    except OSError:
        listener = socket.create_server((LOOPBACK, 0))
    with listener:
        return int(listener.getsockname()[1])


@contextmanager
def create_token(host: Host, user_name: str) -> Iterator[str]:
    """Create an operator token, and revoke it on exit. If that fails, the token expires later."""
    request = CreateOperatorToken(
        name=re.sub(r"[^\w.@+-]+", "-", user_name)[:64],
        role=OperatorRole.OPERATE,
        lifetime_s=TOKEN_LIFETIME_S,
    )
    created = host.send(request)
    try:
        yield created.token
    finally:
        # Ctrl-C also ends the connection to the agent, so a new command revokes the token.
        with suppress(SteadError):
            host.ssh.run('"$1" sup token revoke "$2"', PROGRAM, created.id)


def find_first_page(host_label: str, port: int, token: str, service: str) -> str:
    """Return the path of the project's page, or of the home page if the host is too old for it."""
    path = f"/projects/{service}"
    headers = {"Cookie": f"{OPERATOR_COOKIE}={token}", "Accept": "text/html"}
    try:
        with closing(http.client.HTTPConnection(LOOPBACK, port, RESPONSE_TIMEOUT_S)) as connection:
            connection.request("GET", path, headers=headers)
            return path if connection.getresponse().status == HTTPStatus.OK else "/"
    except (OSError, http.client.HTTPException) as error:
        raise UnavailableError(
            f"the dashboard of {host_label}",
            f"does not respond through SSH: {error}",
            next=(
                "check that the host's sshd_config has AllowTcpForwarding yes, and that its "
                f"supervisor listens on {LOOPBACK}:{HTTP_PORT}"
            ),
        ) from error


@contextmanager
def serve_sign_in_link(token: str, destination: str) -> Iterator[str]:
    """Yield a URL that sets the dashboard's cookie and redirects to `destination`, only once.

    The token itself must not be in the URL, because other users of this machine can read the
    browser's command line. Browsers send a cookie to every port of the host that has set it.
    """
    path = f"/{secrets.token_urlsafe()}"
    first_use = threading.Lock()

    class SignInHandler(BaseHTTPRequestHandler):
        timeout = RESPONSE_TIMEOUT_S

        def do_GET(self) -> None:
            is_link = hmac.compare_digest(self.path.encode(), path.encode())
            if not (is_link and first_use.acquire(blocking=False)):
                self.send_error(HTTPStatus.GONE, "This link was used; run stead open again")
                return
            self.send_response(HTTPStatus.SEE_OTHER)
            self.send_header("Location", destination)
            self.send_header("Cache-Control", "no-store")
            self.send_header(
                "Set-Cookie", f"{OPERATOR_COOKIE}={token}; HttpOnly; SameSite=Lax; Path=/"
            )
            self.end_headers()

        def log_message(self, *_: object) -> None:
            """Do not log requests."""

    with ThreadingHTTPServer((LOOPBACK, 0), SignInHandler) as server:
        threading.Thread(target=server.serve_forever, daemon=True).start()
        try:
            yield f"http://{LOOPBACK}:{server.server_port}{path}"
        finally:
            server.shutdown()
