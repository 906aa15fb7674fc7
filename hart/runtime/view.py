"""Wrap a command so that it runs with its own mounts, which are called its view of the host."""

from __future__ import annotations

import sys
from abc import ABC, abstractmethod
from collections.abc import Mapping, Sequence
from dataclasses import replace
from pathlib import Path
from typing import Final, Protocol

from steadlib.linux import enter_view
from steadlib.linux.account import Account
from steadlib.linux.enter_view import VARIABLE_PREFIX, MountStep
from steadlib.linux.program import ProgramResult, run_program

WRAPPER_SCRIPT: Final = Path(enter_view.__file__)
PROBE_TIMEOUT_S: Final = 20.0

WrappedCommand = tuple[list[str], Account, dict[str, str]]


class Mounts(Protocol):
    def list_steps(self) -> list[MountStep]:
        """Return the steps for enter_view.py, or none if the command needs no namespace."""


class Launcher(ABC):
    """A view that has its own wrapper."""

    @abstractmethod
    def wrap(self, argv: Sequence[str], account: Account, env: Mapping[str, str]) -> WrappedCommand:
        """Do the work of `wrap_command`."""


View = Mounts | Launcher


def wrap_command(
    view: View | None, argv: Sequence[str], account: Account, env: Mapping[str, str]
) -> WrappedCommand:
    """Return the command, account and environment that run `argv` in a view."""
    if isinstance(view, Launcher):
        return view.wrap(argv, account, env)
    steps = view.list_steps() if view is not None else []
    return _wrap(steps, argv, account, env) if steps else (list(argv), account, dict(env))


def try_steps(steps: Sequence[MountStep]) -> ProgramResult:
    """Run an empty command with the given steps."""
    command, _, env = _wrap(steps, ["/bin/sh", "-c", ":"], Account(user="", group="", home=""), {})
    return run_program(command, cwd=Path("/"), environ=env, timeout_s=PROBE_TIMEOUT_S)


def _wrap(
    steps: Sequence[MountStep], argv: Sequence[str], account: Account, env: Mapping[str, str]
) -> WrappedCommand:
    """Build the call of the wrapper.

    The wrapper may run as root, so package variables such as LD_PRELOAD must not affect it.
    """
    if account.uid is None:
        user = ["-", "-", ""]  # This tells the wrapper to keep the current user.
    else:
        user = [str(account.uid), str(account.gid), ",".join(map(str, account.groups))]
    words = [word for step in steps for word in step]
    return (
        [sys.executable, "-I", "-S", str(WRAPPER_SCRIPT), str(len(steps)), *words, *user, *argv],
        replace(account, uid=None, gid=None, groups=()),
        {VARIABLE_PREFIX + name: value for name, value in env.items()},
    )
