"""Rewrite the paths that are compiled into a package, for a root other than /hab.

Programs from conda-forge contain the path of their installation, and reserve space for a longer
one. Their package is linked for /hab and lists those files in RELOCATIONS. The rewrite is
reversible, so installed files can still be verified against their signed checksums and exported.

A package with `rewrites_root` names other packages and service directories too. Its files and links
get the new root in place of /hab.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import contextmanager
from hashlib import blake2b
from pathlib import Path
from typing import Final, NamedTuple

from hart.archive.members import STORE, moved
from hart.file_list import regular_files
from hart.installed.staging import Staging
from hart.metafiles import Metadata, read_bounded
from steadlib.errors import FormatError, UsageError
from steadlib.files import translate_os_errors, walk
from steadlib.limits import FILES_LIST_MAX

RELOCATIONS_NAME: Final = "RELOCATIONS"
LINE: Final = re.compile(r"([0-9]{1,4}) (.+)")
PREFIX_MAX: Final = 230  # Linux reads 255 bytes of a `#!` line, which also names the interpreter.
# Scripts and configuration files contain the path without quoting.
PLAIN_PATH: Final = re.compile(r"[\w/.@+-]+")


class Relocation(NamedTuple):
    """A file that contains the prefix. `room` is a binary's limit on its length, or 0 for text."""

    path: str
    room: int


def render_relocations(relocations: Iterable[Relocation]) -> bytes:
    return "".join(f"{room} {path}\n" for path, room in sorted(set(relocations))).encode()


def replace_prefix(data: bytes, old: str, new: str, *, is_binary: bool) -> bytes:
    """Replace a path. In a binary, each C string grows into or shrinks within its padding."""
    old_bytes, new_bytes = os.fsencode(old), os.fsencode(new)
    if not is_binary:
        return data.replace(old_bytes, new_bytes)

    def replace_string(match: re.Match[bytes]) -> bytes:
        size = len(match[0])
        return match[0].replace(old_bytes, new_bytes).ljust(size, b"\0")[:size]

    return re.sub(re.escape(old_bytes) + rb"[^\0]*\0*", replace_string, data)


def replace_root(data: bytes, old: str, new: str, *, is_binary: bool) -> bytes:
    """Replace a root directory in the paths of packages and services."""
    for kind in ("pkgs", "svc"):
        data = replace_prefix(data, f"{old}/{kind}/", f"{new}/{kind}/", is_binary=is_binary)
    return data


def _move(data: bytes, metadata: Metadata, old: str, new: str, *, is_binary: bool) -> bytes:
    """Rewrite a file of a package that moves from the prefix `old` to `new`."""
    if metadata.rewrites_root:
        return replace_root(data, _get_root(old), _get_root(new), is_binary=is_binary)
    return replace_prefix(data, old, new, is_binary=is_binary)


def _get_root(prefix: str) -> str:
    return prefix.rsplit("/", 5)[0]  # The prefix is ROOT/pkgs/ORIGIN/NAME/VERSION/RELEASE.


def list_relocations(directory: Path, metadata: Metadata, prefix: Path) -> dict[str, int]:
    """Map each file that differs from the archive's, if installed at `prefix`, to its room."""
    if not (metadata.has_relocations or metadata.rewrites_root) or str(prefix) == metadata.prefix:
        return {}
    path = directory / RELOCATIONS_NAME
    rooms = {}
    with translate_os_errors(directory):
        for line in (read_bounded(path, FILES_LIST_MAX) or b"").splitlines():
            if not (match := LINE.fullmatch(os.fsdecode(line))):
                raise FormatError(str(path), f"has an invalid line: {line[:200]!r}")
            rooms[match[2]] = int(match[1])
        # This excludes links, and paths that leave the directory.
        return {name: rooms[name] for name in regular_files(directory) if name in rooms}


def relocate(directory: Path, metadata: Metadata, prefix: Path) -> None:
    """Rewrite an extracted package for `prefix`, or raise UsageError if it cannot work there."""
    rooms = list_relocations(directory, metadata, prefix)
    limit = min([PREFIX_MAX, *filter(None, rooms.values())])
    if rooms and (len(os.fsencode(prefix)) > limit or not PLAIN_PATH.fullmatch(str(prefix))):
        raise UsageError(
            f"package {metadata.ident}",
            f"cannot work in {prefix}, because its programs need a path of at most {limit} bytes "
            "without spaces or special characters",
            next="choose another root with --root DIR or STEAD_ROOT",
        )
    for name, room in rooms.items():
        path = directory / name
        with translate_os_errors(path):
            status = path.stat()
            data = path.read_bytes()
            path.unlink()  # The file may be read-only, or have other hard links.
            path.write_bytes(
                _move(data, metadata, metadata.prefix, str(prefix), is_binary=room > 0)
            )
            path.chmod(status.st_mode & 0o777)
            os.utime(path, ns=(status.st_atime_ns, status.st_mtime_ns))
    if metadata.rewrites_root and str(prefix) != metadata.prefix:
        with translate_os_errors(directory):
            _move_links(directory, f"{_get_root(str(prefix))}/pkgs")


def _move_links(directory: Path, store: str) -> None:
    for link in [directory / name for name, entry in walk(directory) if entry.is_symlink()]:
        target = str(link.readlink())
        if (new_target := moved(target, before=STORE, after=store)) != target:
            link.unlink()
            link.symlink_to(new_target)


def move_installed_data(
    data: bytes, directory: Path, metadata: Metadata, prefix: str, *, is_binary: bool
) -> bytes:
    """Rewrite the content of a file in an installed package for another prefix."""
    # The root may be named through a link now, although it was not during the installation.
    longer, shorter = sorted((str(directory), str(directory.resolve())), key=len, reverse=True)
    marker = f"{_get_root(longer)}/" if metadata.rewrites_root else longer
    old = longer if os.fsencode(marker) in data else shorter
    return _move(data, metadata, old, prefix, is_binary=is_binary)


@contextmanager
def restore_originals(directory: Path, metadata: Metadata) -> Iterator[Callable[[str], Path]]:
    """Yield a function that locates each file of a package with the content of its archive."""
    rooms = list_relocations(directory, metadata, directory)
    if not rooms:
        yield directory.joinpath
        return
    with Staging.beside(directory) as staging:
        copies = {name: staging.path / str(number) for number, name in enumerate(rooms)}
        with translate_os_errors(directory):
            for name, room in rooms.items():
                data = (directory / name).read_bytes()
                original = move_installed_data(
                    data, directory, metadata, metadata.prefix, is_binary=room > 0
                )
                copies[name].write_bytes(original)
        yield lambda name: copies.get(name) or directory / name


def translate_checksums(
    directory: Path, metadata: Metadata, signed: Mapping[str, str]
) -> dict[str, str]:
    """Replace the signed checksum of each file that differs only by its rewritten paths."""
    checksums = dict(signed)
    for name, room in list_relocations(directory, metadata, directory).items():
        data = (directory / name).read_bytes()
        original = move_installed_data(
            data, directory, metadata, metadata.prefix, is_binary=room > 0
        )
        if blake2b(original, digest_size=32).hexdigest() == signed.get(name):
            checksums[name] = blake2b(data, digest_size=32).hexdigest()
    return checksums
