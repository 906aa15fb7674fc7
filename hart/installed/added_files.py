"""Find the files that programs have written into the directory of an installed release.

Files are identified by comparison with FILES, the package's list of checksums, not by their names.
A listed file that was modified also counts, because its new content exists nowhere else. Bytecode
and caches are ignored because tools regenerate them. Links and directories are ignored because they
hold no data.
"""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from pathlib import Path

from hart.file_list import UNLISTED, WRITTEN_AT_INSTALL, hash_file, is_cache_file, parse_checksums
from hart.ident import Ident
from hart.metafiles import read_bounded
from steadlib.errors import InputError
from steadlib.files import translate_os_errors, walk
from steadlib.limits import FILES_LIST_MAX
from steadlib.listing import summarize_names


def find_added_files(release: Path, ident: Ident) -> tuple[str, ...]:
    """Return the relative paths of the added and modified files in a release.

    If the package has no FILES list, return all files that are newer than the build.
    """
    paths = []
    with translate_os_errors(release):
        listed = read_listed_files(release, ident)
        built_ns = get_latest_mtime_ns(release, "FILES", "MANIFEST", "IDENT")
        for name, entry in walk(release):
            if (
                name in UNLISTED | WRITTEN_AT_INSTALL
                or not entry.is_file(follow_symlinks=False)
                or is_cache_file(name)
            ):
                continue
            is_newer = entry.stat(follow_symlinks=False).st_mtime_ns > built_ns
            is_changed = is_newer and name in listed and hash_file(release / name) != listed[name]
            # Without a list, only the modification time shows that a file was added.
            is_extra = name not in listed and (is_newer or bool(listed))
            if is_changed or is_extra:
                paths.append(name)
    return tuple(paths)


def find_modified_data_files(release: Path, ident: Ident) -> frozenset[str]:
    """Return the packaged files that a program has modified and that may hold its data.

    Executables and the files that Stead reads are excluded, because programs do not store data in
    them.
    """
    stead_directories = ("hooks/", "config/", "config_install/")
    listed = read_listed_files(release, ident)
    # Top-level files, whose names have no slash, are the metadata files that Stead reads.
    modified = (
        name
        for name in find_added_files(release, ident)
        if name in listed and "/" in name and not name.startswith(stead_directories)
    )
    return frozenset(name for name in modified if not (release / name).lstat().st_mode & 0o111)


def read_listed_files(release: Path, ident: Ident) -> dict[str, str]:
    """Return the checksums in FILES by path, or an empty dict if it is unreadable."""
    with suppress(InputError):
        return parse_checksums(read_bounded(release / "FILES", FILES_LIST_MAX) or b"", str(ident))
    return {}


def get_latest_mtime_ns(release: Path, *names: str) -> int:
    """Return the latest mtime of the named metadata files, which a build writes last."""
    paths = (release / name for name in names)
    return max((path.lstat().st_mtime_ns for path in paths if path.is_file()), default=0)


def summarize_files(files: Sequence[str], limit: int = 10) -> str:
    """Join the first `limit` file names, and append the number of omitted names."""
    return summarize_names(files, limit=limit)
