"""Open a host's dashboard in a browser, with a token that lasts as long as the command."""

from __future__ import annotations

import re
import signal
import threading
import time
import webbrowser
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from typing import Final

from stead.hosts.dashboard_tunnel import serve_dashboard
from stead.hosts.host import HostConnection
from stead.hosts.signing import sign_forwarded
from steadlib.cli.console import say, show_json, show_lines
from steadlib.errors import SteadError
from supervisor.base.control.messages import OperatorRole
from supervisor.model.messages.access import CreateOperatorToken, RevokeOperatorToken

TOKEN_LIFETIME_S: Final = 12 * 3600.0
CONNECTION_CHECK_S: Final = 30.0


def forward_dashboard(
    host: HostConnection, user_name: str, page: str, *, opens_browser: bool, as_json: bool
) -> None:
    """Forward a host's dashboard over SSH until the user presses Ctrl-C."""
    clean_up_on_signals()
    with (
        create_token(host, user_name) as token,
        serve_dashboard(host.ssh, token, page) as link,
        suppress(KeyboardInterrupt),
    ):
        show_link(link, opens_browser=opens_browser, as_json=as_json)
        say(f"forwarding the dashboard of {host.shown_name}; press Ctrl-C to stop")
        wait_for_interrupt(host.refresh_ring_status)


def clean_up_on_signals() -> None:
    for signal_number in (signal.SIGHUP, signal.SIGTERM):
        signal.signal(signal_number, signal.default_int_handler)  # Clean up as for Ctrl-C.


def show_link(link: str, *, opens_browser: bool, as_json: bool) -> None:
    if as_json:
        show_json({"url": link})
    else:
        show_lines([link])
    if opens_browser:
        # With some browsers, this call returns only when the browser exits.
        threading.Thread(target=webbrowser.open, args=(link,), daemon=True).start()


def wait_for_interrupt(check_connection: Callable[[], object]) -> None:
    with suppress(KeyboardInterrupt):
        for _ in range(round(TOKEN_LIFETIME_S / CONNECTION_CHECK_S)):
            time.sleep(CONNECTION_CHECK_S)
            check_connection()
        say("the sign-in has expired; run the command again to continue")


def build_token_request(user_name: str) -> CreateOperatorToken:
    return CreateOperatorToken(
        name=re.sub(r"[^\w.@+-]+", "-", user_name)[:64],
        role=OperatorRole.OPERATE,
        lifetime_s=TOKEN_LIFETIME_S,
    )


@contextmanager
def create_token(host: HostConnection, user_name: str) -> Iterator[str]:
    """Create an operator token, and revoke it on exit. If that fails, the token expires later."""
    created = host.send(build_token_request(user_name))
    try:
        yield created.token
    finally:
        # Ctrl-C also ends the connection to the agent, so a new one revokes the token.
        with suppress(SteadError), closing(HostConnection(host.ssh)) as connection:
            connection.offer_signing(sign_forwarded)
            connection.send(RevokeOperatorToken(id=created.id))
