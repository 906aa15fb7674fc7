"""Compute a package's transitive dependencies (TDEPS), PATH and runtime environment.

TDEPS and RUNTIME_PATH are files that a package carries in its top-level directory.
TDEPS lists direct dependencies first. A package that occurs again is moved to the end, so the
reversed list is a valid installation order. RUNTIME_PATH lists the package's own directories, then
those of direct dependencies, then those of indirect ones, without duplicates.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Protocol

from hart.ident import Ident


class HasDependencies(Protocol):
    """A package with its transitive dependencies in TDEPS order."""

    @property
    def ident(self) -> Ident: ...
    @property
    def tdeps(self) -> Sequence[Ident]: ...


class HasPath(Protocol):
    """A package that provides directories of executables."""

    @property
    def path(self) -> Sequence[str]: ...


class RuntimePackage(Protocol):
    """A package that defines a runtime environment."""

    @property
    def runtime_path(self) -> Sequence[str]: ...
    @property
    def runtime_environment(self) -> Mapping[str, str]: ...


def merge_tdeps(direct: Iterable[tuple[Ident, Iterable[Ident]]]) -> tuple[Ident, ...]:
    """Compute TDEPS from the direct dependencies, in plan order, and their own TDEPS."""
    pairs = [(ident, list(tdeps)) for ident, tdeps in direct]
    merged = dict.fromkeys(ident for ident, _ in pairs)  # This serves as an ordered set.
    for _, tdeps in pairs:
        for ident in tdeps:
            merged.pop(ident, None)  # Move a repeated package to the end.
            merged[ident] = None
    return tuple(merged)


def transitive(direct: Sequence[HasDependencies]) -> tuple[Ident, ...]:
    """Return the TDEPS of a package that depends directly on the given packages."""
    return merge_tdeps((package.ident, package.tdeps) for package in direct)


def runtime_path(
    own_dirs: Iterable[str], direct: Iterable[HasPath], tdeps: Iterable[HasPath]
) -> tuple[str, ...]:
    """Return the absolute directories of RUNTIME_PATH, without duplicates."""
    entries = [*own_dirs, *(entry for package in (*direct, *tdeps) for entry in package.path)]
    return tuple(dict.fromkeys(entries))


def runtime_environment(package: RuntimePackage) -> dict[str, str]:
    """Return a package's environment variables, including PATH, sorted by name."""
    variables = {key: value for key, value in package.runtime_environment.items() if key != "PATH"}
    if package.runtime_path:
        variables["PATH"] = ":".join(package.runtime_path)
    return dict(sorted(variables.items()))


def environment(package: RuntimePackage, inherited: Mapping[str, str]) -> dict[str, str]:
    """Return the environment for running one of the package's programs.

    The package's variables override inherited ones, and its PATH is prepended to the inherited
    PATH. An inherited SSL_CERT_FILE takes precedence, because it configures the site's own CA.
    """
    variables = runtime_environment(package)
    if "SSL_CERT_FILE" in inherited:
        variables.pop("SSL_CERT_FILE", None)
    if "PATH" in variables and inherited.get("PATH"):
        variables["PATH"] += ":" + inherited["PATH"]
    return {**inherited, **variables}
