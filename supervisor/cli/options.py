"""Shared CLI options, and helpers for sending requests to the supervisor."""

from __future__ import annotations

import getpass
import os
import re
import time
from collections.abc import Callable
from typing import Any

import click

from hart.root import Root
from steadlib.cli import console
from steadlib.cli.declare import Seconds
from steadlib.cli.invocation import Client, get_invocation, get_remote_host
from steadlib.cli.sections import OTHER_SECTION, RequestSeconds, option
from steadlib.errors import UnavailableError
from steadlib.messages import to_plain
from steadlib.version_check import require_supported_version
from supervisor.base.control import client
from supervisor.base.control.messages import Request
from supervisor.base.control.names import normalize_group_name
from supervisor.base.control.not_running import find_running_roots, suggest_roots
from supervisor.client.clients import SocketClient
from supervisor.client.rollout_progress import show_progress
from supervisor.model.messages.supervisor import GetSupervisorStatus

# Characters that are not allowed in a token name. Directory services have user names such as
# CORP\ann.
INVALID_NAME_CHARACTERS = re.compile(r"[^\w.@+-]+")


def seconds_option[F: Callable[..., Any]](
    name: str,
    field: str,
    help_text: str,
    *,
    minimum: float = 0,
    default: float | None = None,
    is_local: bool = False,
) -> Callable[[F], F]:
    """Return a decorator that adds an option for a duration in seconds.

    If `is_local` is true, the command itself waits, so the limit for requests does not apply.
    """
    seconds_type = Seconds if is_local else RequestSeconds
    return option(
        OTHER_SECTION,
        name,
        field,
        type=seconds_type(min=minimum),
        default=default,
        metavar="SECONDS",
        help=help_text,
    )


no_wait_option = click.option(
    "--no-wait",
    is_flag=True,
    help="Return once the request is recorded, without waiting for it to complete.",
)


def choose_root(option: str | None) -> Root:
    return Root.choose(option, os.environ)


def get_login_name() -> str:
    """Return the invoking user's name, for use in history records and token names."""
    try:
        sudo_user = os.environ.get("SUDO_USER") if os.geteuid() == 0 else None
        username = sudo_user or getpass.getuser()
    except OSError, KeyError:  # In a container, the UID may have no user name.
        username = f"uid-{os.getuid()}"
    if not username.isalnum():
        username = INVALID_NAME_CHARACTERS.sub("-", username)
    return username[:64]


def build_wrong_root_hint(root: str | None, advice: str) -> tuple[str, str]:
    """Return a (cause suffix, advice) tuple for an error about a missing object.

    If the user did not select a root directory, the text points out that the default root may be
    the wrong one.
    """
    if root or os.environ.get("STEAD_ROOT") or get_remote_host():
        return "", advice
    searched_root = choose_root(root).path
    other_roots = [path for path in find_running_roots() if path != str(searched_root)]
    if other_roots:
        advice = suggest_roots(other_roots)
    return f"; STEAD_ROOT is not set, so {searched_root} was searched", advice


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
