"""Let a command inspect how it was invoked, and invoke other commands."""

import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from typing import Any, Final

import click

from steadlib.cli.duration import describe_duration

NESTED: Final = "nested"
STARTED_S: Final = time.monotonic()
_RELAYS: list[tuple[str, Callable[..., Any]]] = []


@contextmanager
def use_relay(default_host: str, relay: Callable[..., Any]) -> Iterator[None]:
    """Pass all supervisor requests to `relay`. Without `--on`, they are for `default_host`."""
    _RELAYS.append((default_host, relay))
    try:
        yield
    finally:
        _RELAYS.pop()


def get_relay() -> Callable[..., Any] | None:
    return _RELAYS[-1][1] if _RELAYS else None


def get_remote_host() -> str:
    """Return the host that `--on` or `--remote-sup` names, or an empty string for this host."""
    context = click.get_current_context(silent=True)
    named_host = "" if context is None else context.find_root().params.get("on")
    return named_host or (_RELAYS[-1][0] if _RELAYS else "")


def run_nested(args: list[str]) -> int:
    """Run another command in this process, and return its exit code."""
    root = click.get_current_context().find_root()
    return root.command.main(args, prog_name=root.info_name, standalone_mode=False, obj=NESTED) or 0


def is_nested() -> bool:
    """Return whether another command has called the running one."""
    return click.get_current_context().obj is NESTED


def describe_running_time() -> str:
    """Return how long the command has been running, as in "1 min 12 s"."""
    return describe_duration(max(1, round(time.monotonic() - STARTED_S)))
