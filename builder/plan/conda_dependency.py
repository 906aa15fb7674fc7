"""Parse dependencies on conda-forge packages, such as `conda:python/3.12`.

No ident contains a colon, so these dependencies cannot be confused with those of any origin.
accepted_version.py describes the syntax of the version.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable
from dataclasses import dataclass
from typing import Final

from builder.plan.accepted_version import RANGE
from hart.ident import Ident
from steadlib.errors import FormatError

CONDA_PREFIX: Final = "conda:"
NAME: Final = re.compile(r"[a-z0-9_][a-z0-9_.-]{0,127}")
# Matches one version, which may contain letters, as "2026c" and "1.1.1w" do.
VERSION: Final = re.compile(r"[0-9][0-9a-z]*(?:[._][0-9a-z]+)*")


@dataclass(frozen=True, slots=True)
class CondaDependency:
    """A conda-forge package, with the versions that a plan accepts."""

    name: str
    version: str | None = None

    @classmethod
    def parse(cls, text: str) -> CondaDependency:
        """Parse `conda:NAME[/VERSION]`, or raise FormatError."""
        name, slash, version = text.strip().removeprefix(CONDA_PREFIX).lower().partition("/")
        if not NAME.fullmatch(name) or (slash and not all(map(_is_version, version.split(",")))):
            raise FormatError(
                f"dependency {text!r}",
                "is not conda:NAME[/VERSION]",
                next="for example conda:ffmpeg, conda:python/3.12 or conda:nodejs/22+",
            )
        return cls(name, version or None)

    def __str__(self) -> str:
        return f"{CONDA_PREFIX}{self.name}" + (f"/{self.version}" if self.version else "")


def _is_version(text: str) -> bool:
    bounds = text.removesuffix("+").split("-") if RANGE.fullmatch(text) else [text]
    return all(map(VERSION.fullmatch, bounds))


def parse_dependencies(
    texts: Iterable[str], report_error: Callable[[str, FormatError], None]
) -> tuple[tuple[Ident, ...], tuple[CondaDependency, ...]]:
    """Split a plan's list of dependencies into idents and conda-forge packages."""
    idents, conda_dependencies = [], []
    for text in texts:
        try:
            if text.strip().startswith(CONDA_PREFIX):
                conda_dependencies.append(CondaDependency.parse(text))
            else:
                idents.append(Ident.parse(text))
        except FormatError as error:
            report_error(text, error)
    return tuple(idents), tuple(conda_dependencies)
