"""Define the interface that every source type implements.

A pin is one location of a source in a plan, together with its expected checksum. A fetcher
downloads the file for one pin into an empty directory, or returns only the file's checksum. It
never runs downloaded code, and it leaves checksum verification to fetch.py.
"""

from __future__ import annotations

import shlex
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from pathlib import Path
from typing import Protocol

from msgspec import Struct

from builder.plan.source import Pin
from hart.target import Target, host_target


@dataclass(frozen=True, slots=True, kw_only=True)
class FetchContext:
    """The directories and settings with which a plan's sources are fetched.

    `cache` is the source cache, and `environ` is the caller's environment. `allow_private` permits
    connections to private addresses.
    """

    plan_dir: Path
    cache: Path
    environ: Mapping[str, str]
    allow_private: bool = False
    # The platform on which the fetched packages must run.
    target: Target = field(default_factory=host_target)
    report: Callable[[str], None] = lambda _: (
        None
    )  # A callback that writes a line to the step's log.

    @property
    def pin_command(self) -> str:
        """The command that adds missing checksums to the plan."""
        cwd = Path.cwd()
        plan_dir = self.plan_dir
        if plan_dir.is_relative_to(cwd):
            plan_dir = plan_dir.relative_to(cwd)
        if plan_dir in (Path(), Path("habitat")):  # The command finds these plans by default.
            return "stead plan pin"
        return f"stead plan pin {shlex.quote(str(plan_dir))}"


class FetchedFile(Struct, frozen=True):
    """A downloaded file. If `path` is None, only the file's checksum is available."""

    path: Path | None
    filename: str
    sha256: str | None = None


class Fetcher(Protocol):
    """A function that downloads the file for a pin into an empty directory.

    It may raise UnavailableError, NotFoundError, LimitError or StorageError.
    """

    def __call__(self, pin: Pin, into: Path, context: FetchContext, /) -> FetchedFile: ...
