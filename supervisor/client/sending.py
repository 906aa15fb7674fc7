"""Send a command's requests to the supervisor that the user has selected."""

from __future__ import annotations

import time

from steadlib.cli import console
from steadlib.cli.invocation import Client, get_invocation, get_remote_host
from steadlib.errors import UnavailableError
from steadlib.messages import to_plain
from steadlib.version_check import require_supported_version
from supervisor.base.control import client
from supervisor.base.control.messages import Request
from supervisor.base.control.names import normalize_group_name
from supervisor.client.clients import SocketClient
from supervisor.client.login_name import get_login_name
from supervisor.client.rollout_progress import show_progress
from supervisor.model.messages.supervisor import GetSupervisorStatus


def send_when_started[Reply](
    root: str | None, request: Request[Reply], wait_s: float | None
) -> Reply:
    """Send a request, after waiting up to `wait_s` for a supervisor that is starting."""
    deadline = time.monotonic() + (wait_s or 0)
    while True:
        is_last_attempt = time.monotonic() >= deadline
        try:
            return send(root, request, explain=is_last_attempt)
        except UnavailableError:
            if is_last_attempt:
                raise
            time.sleep(0.1)


def send[Reply](
    root: str | None,
    request: Request[Reply],
    *,
    explain: bool = True,
    shown: bool = True,
    part: client.PartCallback = client.ignore,
) -> Reply:
    """Send a request to the supervisor of `root`, or to the host that `--on` names.

    Args:
        explain: If no supervisor responds, find out why and add that to the error.
        shown: Print progress messages.
        part: Receives each part of a streamed reply.
    """
    return send_through(choose_client(root, explain=explain), request, shown=shown, part=part)


def send_through[Reply](
    receiver: Client,
    request: Request[Reply],
    *,
    shown: bool = True,
    part: client.PartCallback = client.ignore,
) -> Reply:
    """Send a request with a client. The options are those of `send`."""
    fields = {
        "by": get_login_name(),
        **{key: value for key, value in to_plain(request).items() if value is not None},
    }
    if "group" in fields:
        fields["group"] = normalize_group_name(fields["group"])
    if not shown:
        return request.read_reply(receiver.call(fields, client.ignore, part))
    with show_progress(console.say) as say:
        return request.read_reply(receiver.call(fields, say, part))


def choose_client(root: str | None, *, explain: bool = True) -> Client:
    """Return the client for the running command's fleet or `--root`, and for its `--on`."""
    receiver = get_invocation().client or SocketClient(root, explain=explain)
    host = get_remote_host()
    return receiver.on(host) if host else receiver


def require_supported_supervisor(root: str | None) -> None:
    """Raise ConflictError if the supervisor is too old, so that it may ignore a setting."""
    require_supported_version("the supervisor", send(root, GetSupervisorStatus()).version)
