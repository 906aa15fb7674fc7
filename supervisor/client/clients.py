"""The clients that reach a supervisor through its control socket, or with an operator's token."""

from __future__ import annotations

import os
from collections.abc import Mapping
from typing import Any

from hart.root import Root
from steadlib.errors import UnavailableError
from supervisor.base.control import client
from supervisor.base.control.client import PartCallback, ProgressCallback
from supervisor.base.control.not_running import add_diagnosis
from supervisor.base.control.signed import Sign, send_signed

_DELEGATES: list[Sign] = []


class SocketClient:
    """The supervisor of a root directory on this machine. `root` is the value of `--root`.

    With `explain`, the error for a supervisor that does not respond says why.
    """

    host = ""
    has_logins = False

    def __init__(self, root: str | None, *, explain: bool = True) -> None:
        self._root, self._explain = root, explain

    def on(self, host: str) -> TokenClient:
        return TokenClient(self._root, host)

    def call(
        self, request: Mapping[str, object], say: ProgressCallback, on_part: PartCallback
    ) -> Any:
        root = Root.choose(self._root, os.environ)
        path = root.control_socket
        try:
            return send_signed(
                request, lambda signed: client.send_raw(path, signed, say, on_part), sign_locally
            )
        except UnavailableError as error:
            is_connection_lost = error.data.get("lost")
            if not self._explain or not is_connection_lost:
                raise
            is_root_explicit = bool(self._root or os.environ.get("STEAD_ROOT"))
            detailed_error = add_diagnosis(error, root, is_root_explicit=is_root_explicit)
            # A missing state directory means that no supervisor has ever run on this host.
            if os.environ.get("STEAD_SUP_URL") and not root.sup.is_dir():
                detailed_error.next = (
                    "specify a host with stead --on HOST …; STEAD_SUP_URL applies only to commands "
                    "with --on"
                )
            raise detailed_error from None


class TokenClient:
    """A host that is reached through STEAD_SUP_URL, or else through the supervisor of `root`.

    `host` is a member or the URL of a gateway. If it is empty, the forwarding supervisor responds.
    """

    has_logins = False

    def __init__(self, root: str | None, host: str) -> None:
        self._root, self.host = root, host

    def on(self, host: str) -> TokenClient:
        return TokenClient(self._root, host)

    def call(
        self, request: Mapping[str, object], say: ProgressCallback, on_part: PartCallback
    ) -> Any:
        # Import lazily, because only this client needs TLS and HTTP.
        from supervisor.ring.remote_commands.client import run_on_host

        path = Root.choose(self._root, os.environ).control_socket
        return run_on_host(self.host, request, path, os.environ, say, on_part)


def delegate_signing(sign: Sign) -> None:
    """Have another process sign this one's requests, because it has the operator's key."""
    _DELEGATES[:] = [sign]


def sign_locally(challenge: bytes, request: Mapping[str, object]) -> bytes:
    """Sign a request for the supervisor's control socket."""
    for delegate in _DELEGATES:
        return delegate(challenge, request)
    # Import lazily, because only a locked ring needs cryptography.
    from supervisor.model.lock.grants import LOCAL_TARGET
    from supervisor.ring.lock.client import sign_request

    return sign_request(challenge, request, target=LOCAL_TARGET)
