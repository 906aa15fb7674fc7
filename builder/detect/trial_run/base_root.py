"""Select the build machine's files for a sandbox that has only the base system."""

from __future__ import annotations

import os
import posixpath
from collections.abc import Iterator
from dataclasses import replace
from typing import Final

from builder.execution.sandbox.view import Host
from builder.runtimes.shared_libraries.base_system import (
    BASE_LIBRARIES,
    BASE_PROGRAMS,
    LOADERS,
    PROGRAM_DIRS,
)
from builder.runtimes.shared_libraries.installed_view import InstalledView
from builder.runtimes.shared_libraries.loader import load

# The script that observes the service needs the machine's Python, so the system directories are
# mounted below this path, where the service does not look for anything.
OBSERVER_ROOT: Final = "/.observer"
# Locales, time zones and CA certificates.
DATA_DIRS: Final = (
    "/usr/lib/locale", "/usr/share/zoneinfo", "/usr/lib/ssl", "/usr/share/ca-certificates",
    "/usr/share/pki",
)  # fmt: skip
ETC_PREFIXES: Final = ("ld.so.cache", "os-release", "ssl/", "pki/", "ca-cert", "crypto-policies")


def reduce_host(host: Host) -> Host:
    """Return a host without programs and libraries. Symlinks such as /bin remain."""
    return replace(
        host,
        system_dirs={path: target for path, target in host.system_dirs.items() if target},
        etc_entries=[name for name in host.etc_entries if name.startswith(ETC_PREFIXES)],
        program_dirs=(),
    )


def list_base_mounts(host: Host, view: InstalledView) -> dict[str, str]:
    """Map the sandbox paths of the base system and the observer's files to their sources."""
    mounts = {f"{OBSERVER_ROOT}{path}": os.path.realpath(path) for path in host.system_dirs}
    for path in _iter_base_paths(view):
        directory, name = posixpath.split(path)
        mounts[f"{view.resolve(directory)}/{name}"] = view.resolve(path)
    return {path: source for path, source in mounts.items() if posixpath.exists(source)}


def _iter_base_paths(view: InstalledView) -> Iterator[str]:
    yield from (*LOADERS, *DATA_DIRS)
    for name in BASE_LIBRARIES:
        for path in filter(view.read_binary, view.list_system_paths(name)):
            yield from (path, f"{posixpath.dirname(path)}/gconv")  # iconv(3) loads these modules.
    for program in (f"{directory}/{name}" for directory in PROGRAM_DIRS for name in BASE_PROGRAMS):
        yield program
        yield from (link.path for link in load(program, view) if link.path)


def build_observer_library_path(view: InstalledView, python_prefix: str) -> str:
    """Return the LD_LIBRARY_PATH with which the observer finds the machine's libraries."""
    directories = {posixpath.dirname(paths[0]) for paths in view.linker_cache.values()}
    return ":".join(
        [f"{python_prefix}/lib", *(f"{OBSERVER_ROOT}{path}" for path in sorted(directories))]
    )
