"""Parse `readable_paths` and `writable_paths`, which add paths to an isolated service's view."""

from __future__ import annotations

import posixpath
from collections.abc import Mapping, Sequence
from itertools import permutations
from typing import Final

from msgspec import Struct

from steadlib.errors import FormatError
from steadlib.fields import Fields

HOST_PATH_KEYS: Final = ("readable_paths", "writable_paths")
HOST_PATHS_MAX: Final = 32  # Each path is mounted again for every process, hook and check.


class HostPaths(Struct, frozen=True):
    """The paths of the host that a package asks for. Directories end with a slash."""

    readable: tuple[str, ...] = ()
    writable: tuple[str, ...] = ()


def parse_host_paths(settings: Mapping[str, object], *, subject: str) -> HostPaths:
    """Return the paths in service.toml, or raise FormatError."""
    fields = Fields(settings, subject)
    paths = HostPaths(*(tuple(fields.texts(key, [])) for key in HOST_PATH_KEYS))
    if problem := find_path_problem([*paths.readable, *paths.writable]):
        raise FormatError(subject, problem)
    return paths


def find_path_problem(paths: Sequence[str]) -> str:
    """Return why a service cannot have these paths, or "" if it can."""
    if len(paths) > HOST_PATHS_MAX:
        return f"there are more than {HOST_PATHS_MAX} readable and writable paths"
    for path in paths:
        name = path.removesuffix("/")
        is_plain = posixpath.normpath(name) == name and name.isprintable() and "//" not in path
        if not path.startswith("/") or not is_plain:
            return f'{path!r} is not an absolute path below /, such as "/srv/uploads/"'
    # The service could replace a parent of the inner path with a symbolic link.
    for outer, inner in permutations(paths, 2):
        if is_inside(inner, outer):
            return f"{inner!r} is already covered by {outer!r}"
    return ""


def is_inside(path: str, directory: str) -> bool:
    """Return whether a path is the given directory or lies below it."""
    return f"{path}/".startswith(f"{directory.removesuffix('/')}/")
