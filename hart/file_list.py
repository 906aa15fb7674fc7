"""Create FILES, a package's list of checksums, and verify installed files against it.

FILES has one line per regular file, `<64 hex digits><two spaces><absolute path>`, sorted bytewise
by path. The checksum is the BLAKE2b-256 digest of the content. The list omits FILES itself and
MANIFEST, which is written later. The format does not record links, directories or modes.

The list is signed and verified by `hart/artifact.py`.
"""

from __future__ import annotations

import os
import re
import stat
from collections.abc import Callable, Iterator, Mapping
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from hashlib import blake2b
from io import BytesIO
from itertools import chain
from pathlib import Path
from types import MappingProxyType

from steadlib.errors import FormatError
from steadlib.files import translate_os_errors, walk
from steadlib.limits import COPY_CHUNK_SIZE, MIB
from steadlib.linux.cpus import count_cpus

# Mode bits that an installed file must not have.
FORBIDDEN_MODE_BITS = stat.S_ISUID | stat.S_ISGID | stat.S_IWGRP | stat.S_IWOTH

UNLISTED = frozenset({"FILES", "MANIFEST"})
WRITTEN_AT_INSTALL = frozenset({"INSTALL_HOOK_STATUS", "UNINSTALL_HOOK_STATUS"})
# Bytecode and cache files, which their tools regenerate, such as `lib/__pycache__/app.pyc`.
CACHE_FILE = re.compile(r"(?:^|/)(?:__pycache__|\.cache|\.next/cache)/|\.py[co]$")
# Suffix under which a modified file is preserved when its package is repaired.
CHANGED_SUFFIX = ".changed"
NO_LIST_MESSAGE = "is missing: the package has no signed list of files"
EXTRA_FILE_MESSAGE = "is not in the signed list of files"
# Files hashed per thread pool job. A job costs as much time and memory as several small files.
HASH_BATCH_SIZE = 64
LINE = re.compile(rb"(?P<checksum>[0-9a-f]{64})  (?P<path>/.+)")  # One line of FILES.


@dataclass(frozen=True, slots=True)
class Problem:
    """A verification error for one file. `path` is relative to the release directory."""

    path: str
    cause: str


def files_list(
    tree_dir: Path, ident_prefix: str, known_checksums: Mapping[str, str] = MappingProxyType({})
) -> bytes:
    """Return the unsigned content of FILES for a finished tree.

    `ident_prefix` is the absolute path at which the release is installed. Checksums in
    `known_checksums` are used instead of being recomputed.
    """
    with translate_os_errors(tree_dir):
        names = [name for name in regular_files(tree_dir) if name not in UNLISTED]
        unhashed = [name for name in names if name not in known_checksums]
        new_digests = _hash_files([f"{tree_dir}/{name}" for name in unhashed])
        digests = dict(known_checksums)
        digests.update(zip(unhashed, new_digests, strict=True))
    names.sort(key=os.fsencode)
    prefix, text = ident_prefix.rstrip("/"), BytesIO()
    text.writelines(os.fsencode(f"{digests[name]}  {prefix}/{name}\n") for name in names)
    return text.getvalue()


def _hash_files(paths: list[str]) -> list[str]:
    """Return the files' checksums, using threads if there is enough work to justify them."""
    batches = [
        paths[start : start + HASH_BATCH_SIZE] for start in range(0, len(paths), HASH_BATCH_SIZE)
    ]
    if len(batches) < 2 and sum(os.lstat(path).st_size for path in paths) < 4 * MIB:
        return [hash_file(path) for path in paths]
    with ThreadPoolExecutor(count_cpus()) as threads:
        results = threads.map(lambda batch: [hash_file(path) for path in batch], batches)
        return list(chain.from_iterable(results))


def parse_files_list(text: bytes, prefix: str, *, thing: str) -> dict[str, str]:
    """Parse FILES into a mapping from release-relative paths to checksums.

    `prefix` is the release's absolute path. Raise a FormatError about `thing` if a line is invalid
    or refers to another package.
    """
    listed = {}
    for line in text.split(b"\n"):
        if not line.strip():
            continue
        match = LINE.fullmatch(line.rstrip(b"\r"))
        path = os.fsdecode(match["path"]) if match else ""
        if match is None or not path.startswith(prefix + "/"):
            raise FormatError(thing, f"FILES has an invalid line: {line[:200]!r}")
        listed[path.removeprefix(prefix + "/")] = match["checksum"].decode()
    return listed


def parse_checksums(document: bytes, release: str) -> dict[str, str]:
    """Return the checksums in a signed FILES document, by release-relative path.

    The signature is not verified.
    """
    # A line is `CHECKSUM  /hab/pkgs/ORIGIN/NAME/VERSION/RELEASE/PATH`, under any root.
    line = re.compile(
        rb"(?P<checksum>[0-9a-f]{64})  /[^\n]*?pkgs/%b/(?P<path>[^\n]+)"
        % re.escape(release.encode())
    )
    return {
        os.fsdecode(match["path"]): match["checksum"].decode() for match in line.finditer(document)
    }


def compare(
    tree_dir: Path, listed: Mapping[str, str], pause: Callable[[int], None] = lambda _: None
) -> list[Problem]:
    """Return a problem for each changed, missing or extra file, and each unsafe mode.

    Extra bytecode and cache files are ignored. `pause` is called with the size of each chunk that
    is read, so that the caller can limit the rate.
    """
    problems = []
    files_on_disk = set(regular_files(tree_dir)) - UNLISTED - WRITTEN_AT_INSTALL
    files_on_disk -= {name for name in files_on_disk - listed.keys() if is_cache_file(name)}
    for name in sorted(files_on_disk | listed.keys()):
        if name not in listed:
            problems.append(Problem(name, EXTRA_FILE_MESSAGE))
        elif name not in files_on_disk:
            problems.append(Problem(name, "is missing, or no longer a regular file"))
        elif hash_file(tree_dir / name, pause) != listed[name]:
            problems.append(Problem(name, "does not match its signed checksum"))
        elif (mode := stat.S_IMODE((tree_dir / name).lstat().st_mode)) & FORBIDDEN_MODE_BITS:
            problems.append(
                Problem(
                    name,
                    f"has mode {mode:04o}: files of a package must not be setuid, setgid or "
                    "writable by other users",
                )
            )
    return problems


def is_cache_file(name: str) -> bool:
    """Return whether a path is a bytecode or cache file that a tool can regenerate."""
    return CACHE_FILE.search(name) is not None


def regular_files(tree_dir: Path) -> Iterator[str]:
    """Yield the relative paths of all regular files in a tree, without following links."""
    return (name for name, entry in walk(tree_dir) if entry.is_file(follow_symlinks=False))


def fingerprint_tree(tree_dir: Path) -> str:
    """Return a fingerprint of the metadata of all files in a tree.

    The fingerprint changes when a file is written, added or removed, or when its mode changes.
    """
    digest = blake2b(digest_size=16)
    with translate_os_errors(tree_dir):
        for name in sorted(regular_files(tree_dir)):
            file_stat = (tree_dir / name).lstat()
            parts = (
                os.fsencode(name),
                file_stat.st_ino,
                file_stat.st_size,
                file_stat.st_mtime_ns,
                file_stat.st_ctime_ns,
                file_stat.st_mode,
            )
            digest.update(repr(parts).encode())
    return digest.hexdigest()


def hash_file(path: Path | str, throttle: Callable[[int], None] = lambda _: None) -> str:
    """Return a file's BLAKE2b-256 hex digest, calling `throttle` with the size of each chunk."""
    digest = blake2b(digest_size=32)
    with os.fdopen(
        os.open(path, os.O_RDONLY | os.O_NOFOLLOW | os.O_CLOEXEC), "rb", buffering=0
    ) as source:
        while block := source.read(COPY_CHUNK_SIZE):
            digest.update(block)
            throttle(len(block))
    return digest.hexdigest()
