"""Decide how to supply the shared libraries that the loader does not find in any package.

A library that the package or one of its dependencies contains is never copied from the build
machine. Its directory is added to the search path instead.
"""

from __future__ import annotations

import posixpath
from collections import deque
from collections.abc import Callable, Iterable

from msgspec import Struct, field

from builder.runtimes.shared_libraries.base_system import BASE_LIBRARIES
from builder.runtimes.shared_libraries.loader import Link
from steadlib.linux.elf import Binary


class MissingLibraries(Struct):
    """The changes that supply a package's libraries.

    `to_copy` maps each library name to the host file to copy. `search_dirs` maps the package's
    files, including the copies, to the directories that they must also search. `not_found` maps
    each library that was not found to a file that needs it.
    """

    to_copy: dict[str, str] = field(default_factory=dict)
    search_dirs: dict[str, set[str]] = field(default_factory=dict)
    not_found: dict[str, str] = field(default_factory=dict)


def collect_missing_libraries(
    links: Iterable[Link],
    copies_dir: str,
    find_packaged_dir: Callable[[str, str], str],
    locate: Callable[[str, str], tuple[str, Binary] | None],
) -> MissingLibraries:
    """Find a source for each link, and for the libraries that the copies need in turn.

    Both functions take the name of a library and the path of the file that needs it.
    """
    result = MissingLibraries()
    # Each entry has a library's name, the packaged file that needs it, and that file's original.
    queue = deque((link.name, link.dependent, link.dependent) for link in links)
    while queue:
        name, dependent, original = queue.popleft()
        if name in BASE_LIBRARIES or "/" in name:  # The loader does not search for a path.
            continue
        directory = find_packaged_dir(name, dependent)
        if not directory and name not in result.to_copy:
            if (located := locate(name, original)) is None:
                result.not_found.setdefault(name, dependent)
                continue
            path, library = located
            result.to_copy[name] = path
            result.search_dirs[f"{copies_dir}/{name}"] = {copies_dir}
            queue.extend((needed, f"{copies_dir}/{name}", path) for needed in library.needed)
        result.search_dirs.setdefault(dependent, set()).add(directory or copies_dir)
    return result


def build_relative_rpath(path: str, directory: str) -> str:
    """Return the `$ORIGIN`-relative RPATH from a file to a directory."""
    relative_path = posixpath.relpath(directory, posixpath.dirname(path) or ".")
    return f"$ORIGIN/{relative_path}".removesuffix("/.")
