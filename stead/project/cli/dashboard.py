"""The `stead open` command, which opens a project's dashboard through an SSH tunnel."""

from __future__ import annotations

import re
import signal
import threading
import time
import webbrowser
from collections.abc import Iterator
from contextlib import closing, contextmanager, suppress
from functools import partial
from typing import Final

import click

from stead.hosts.dashboard_tunnel import serve_dashboard
from stead.project.cli.operate import connect_hosts, host_option
from stead.project.cli.options import env_option
from stead.project.hosts import Host
from stead.project.signing import sign_for_agent
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, show_lines
from steadlib.cli.options import json_option
from steadlib.errors import SteadError
from supervisor.base.control.messages import OperatorRole
from supervisor.model.messages.access import CreateOperatorToken, RevokeOperatorToken

TOKEN_LIFETIME_S: Final = 12 * 3600.0
CONNECTION_CHECK_S: Final = 30.0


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
    for signal_number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(signal_number, signal.default_int_handler)  # Clean up as for Ctrl-C.
    with (
        connect_hosts(environment, host=host) as hosts,
        create_token(hosts.data_host, hosts.user_name) as token,
        serve_dashboard(hosts.data_host.ssh, token, hosts.project.service) as link,
        suppress(KeyboardInterrupt),
    ):
        if as_json:
            show_json({"url": link})
        else:
            show_lines([link])
        say(f"forwarding the dashboard of {hosts.data_host.label}; press Ctrl-C to stop")
        if not no_browser:
            # With some browsers, this call returns only when the browser exits.
            threading.Thread(target=webbrowser.open, args=(link,), daemon=True).start()
        for _ in range(round(TOKEN_LIFETIME_S / CONNECTION_CHECK_S)):
            time.sleep(CONNECTION_CHECK_S)
            hosts.data_host.refresh_ring_status()  # This raises an error if the connection is lost.
        say("the sign-in has expired; run the command again to continue")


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
        # Ctrl-C also ends the connection to the agent, so a new one revokes the token.
        with suppress(SteadError), closing(Host(host.ssh)) as connection:
            connection.offer_signing(partial(sign_for_agent, ""))
            connection.send(RevokeOperatorToken(id=created.id))
