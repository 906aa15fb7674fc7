"""Let a command inspect how it was invoked, and invoke other commands."""

import time
from collections.abc import Callable, Mapping
from typing import Any, Final, NamedTuple, Protocol

import click

from steadlib.cli.duration import describe_duration

STARTED_S: Final = time.monotonic()


class Client(Protocol):
    """A way to send requests to one supervisor."""

    @property
    def host(self) -> str:
        """The host that gets the requests, or "" for a control socket on this machine."""

    @property
    def has_logins(self) -> bool:
        """Whether it logs in to the hosts, so that it needs no operator token."""

    def on(self, host: str) -> Client:
        """Return the client for another host of the same ring."""

    def call(
        self,
        request: Mapping[str, object],
        say: Callable[[Any], None],
        on_part: Callable[[Any], None],
    ) -> Any:
        """Return the reply. `say` gets progress messages, and `on_part` a streamed reply."""


class DepotAccess(NamedTuple):
    url: str
    token: str | None = None
    authority: str = ""  # The PEM certificate of its private CA.


class Invocation(NamedTuple):
    """What a command's caller passes to it besides the command line, as Click's context object."""

    environment: str = ""  # The value of `--env`, for a command that does not have that option.
    client: Client | None = None  # For a fleet that is reached over SSH.
    depot: DepotAccess | None = None  # The fleet's depot, which only `--url` overrides.
    is_nested: bool = False  # Whether the caller is another command.


def get_invocation() -> Invocation:
    context = click.get_current_context(silent=True)
    return (context and context.find_object(Invocation)) or Invocation()


def get_remote_host() -> str:
    """Return the host that `--on` or a fleet's client names, or an empty string for this host."""
    context, client = click.get_current_context(silent=True), get_invocation().client
    named_host = "" if context is None else context.find_root().params.get("on")
    return named_host or (client.host if client is not None else "")


def run_nested(args: list[str]) -> int:
    """Run another command in this process, and return its exit code."""
    root = click.get_current_context().find_root()
    nested = get_invocation()._replace(is_nested=True)
    return root.command.main(args, prog_name=root.info_name, standalone_mode=False, obj=nested) or 0


def describe_running_time() -> str:
    """Return how long the command has been running, as in "1 min 12 s"."""
    return describe_duration(max(1, round(time.monotonic() - STARTED_S)))
