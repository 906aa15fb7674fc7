"""Describe the members of an archive, and validate their names and link targets.

Every member must be under its release's `hab/pkgs/ORIGIN/NAME/VERSION/RELEASE/`. One leading `/` is
accepted, but `./` is not. Names must be UTF-8 without control characters, and their length and
depth are limited.

A symbolic link may point into its own release, into any release in a package store, or into the
package's own service directory, `/hab/svc/NAME`. An archive always refers to the service directory
under `/hab`, and installation rewrites such links for the host's root.

If a package links to its service directory, its hooks and templates must not be links. The
supervisor reads them as root, and the service user could control their targets.

The parameter `thing` names the package in error messages. This module performs no I/O.
"""

from __future__ import annotations

import re
import stat
from collections.abc import Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Final, NamedTuple

from hart.ident import Ident
from steadlib import limits
from steadlib.errors import FormatError, LimitError
from steadlib.limits import GIB, MIB
from steadlib.listing import summarize_names

# Uncompressed size of one package. Large packages such as CUDA take 5 GiB.
ARCHIVE_OUTPUT_MAX: Final = 8 * GIB
# Maximum compression ratio once the output exceeds ARCHIVE_RATIO_FREE. Real trees reach 10, and a
# file of zeros reaches 6,850.
ARCHIVE_RATIO_MAX: Final = 200
# Number of files, directories and links. This is ten times a full JDK or TeX Live.
ARCHIVE_MEMBERS_MAX: Final = 200_000
# Total size of the names and targets of symbolic links, which stay in memory until extraction ends.
ARCHIVE_LINKS_MAX: Final = 16 * MIB
STORE = "/hab/pkgs"
MODES_SHOWN = 5  # Maximum number of files listed in a message.
# Paths that the supervisor reads. Metafiles are omitted because they are always regular files.
READ_BY_US = frozenset({"hooks", "config", "config_install", "run"})
# The advice for a link that points to a forbidden location.
LINKS = (
    "packages may only contain links to {}: replace the link with a copy of its target; "
    "for a virtual environment, use python -m venv --copies"
)
CONTROL = re.compile(r"[\x00-\x1f\x7f-\x9f]")  # The Unicode category Cc.

Parts = tuple[str, ...]  # The components of a path.


class MemberKind(StrEnum):
    FILE = "file"
    DIRECTORY = "directory"
    SYMLINK = "symbolic link"
    HARDLINK = "hard link"


class TarMember(NamedTuple):
    """The metadata of an archive member.

    `name` and `link` are exactly as stored in the archive. `size` is in bytes, and is 0 for
    anything but a regular file. `mtime` is in seconds.
    """

    name: str
    kind: MemberKind
    size: int
    mode: int
    mtime: int
    link: str


@dataclass(frozen=True, slots=True, kw_only=True)
class ArchiveCaps:
    """The resource limits for reading an archive. See `steadlib/limits.py` for the rationale."""

    output: int = ARCHIVE_OUTPUT_MAX  # Uncompressed size in bytes.
    ratio: int = ARCHIVE_RATIO_MAX  # Compression ratio.
    ratio_free: int = limits.ARCHIVE_RATIO_THRESHOLD  # Size up to which any ratio is allowed.
    members: int = ARCHIVE_MEMBERS_MAX
    links: int = ARCHIVE_LINKS_MAX  # Total size of symbolic links' names and targets.


DEFAULT = ArchiveCaps()


def stores_of(*roots: str | None) -> tuple[str, ...]:
    """Return the package stores that links may point to: `/hab/pkgs` and one per root."""
    root_stores = [f"{root.rstrip('/')}/pkgs" for root in roots if root]
    return tuple(dict.fromkeys([STORE, *root_stores]))  # Remove duplicates but keep the order.


def text(raw: bytes, *, thing: str, what: str) -> str:
    """Decode and validate a name from an archive. `what` labels it in error messages."""
    if len(raw) > limits.ARCHIVE_PATH_MAX:
        raise LimitError(
            thing, f"a {what} has more than {limits.ARCHIVE_PATH_MAX} bytes: {raw[:60]!r}…"
        )
    try:
        name = raw.decode()
    except UnicodeDecodeError as error:
        raise FormatError(thing, f"a {what} is not UTF-8: {raw!r}") from error
    if CONTROL.search(name):
        raise FormatError(thing, f"a {what} has control characters: {name!r}")
    return name


def split(name: str, *, thing: str) -> Parts:
    """Validate and split a member's path, ignoring one leading and one trailing slash."""
    parts = tuple(name.removeprefix("/").removesuffix("/").split("/"))
    if "" in parts or "." in parts or ".." in parts:
        raise FormatError(
            thing,
            f"member {name!r} has an invalid path: empty, '.' and '..' components are not allowed",
        )
    if len(parts) > limits.ARCHIVE_DEPTH_MAX:
        raise LimitError(
            thing, f"member {name!r} is nested more than {limits.ARCHIVE_DEPTH_MAX} levels deep"
        )
    longest = limits.ARCHIVE_COMPONENT_MAX
    if len(name.encode()) > longest and any(len(part.encode()) > longest for part in parts):
        raise LimitError(thing, f"member {name!r} has a component of more than {longest} bytes")
    return parts


def release_prefix(ident: Ident) -> Parts:
    """Return the components of a release's archive path, which always starts with hab/pkgs."""
    assert ident.is_full, ident
    return ("hab", "pkgs", *str(ident).split("/"))


def inside(name: str, prefix: Parts, *, thing: str) -> Parts | None:
    """Return a member's path components relative to its release directory.

    Return an empty tuple for the release directory itself, and None for one of its ancestors.
    """
    parts = split(name, thing=thing)
    if parts[: len(prefix)] == prefix:
        return parts[len(prefix) :]
    if parts == prefix[: len(parts)]:
        return None
    raise FormatError(
        thing, f"member {name!r} is outside {'/'.join(prefix)}", reason="outside_package"
    )


def link_target(
    link: Parts, target: str, stores: Sequence[str], *, thing: str, service: str = ""
) -> list[Parts]:
    """Validate the target of a symbolic link.

    `link` is the link's path within the release, and `service` is the package's service directory.
    Raise FormatError unless `target` is within the release, a release in one of the `stores`, or
    the service directory.

    Return the directories that the target exits with `..`. The caller must check that they are real
    directories, because `..` after another link could resolve to any location.
    """
    description = f"link {'/'.join(link)!r} → {target!r}"
    if not target:
        raise FormatError(thing, f"link {'/'.join(link)!r} has an empty target")
    if target.startswith("/"):
        if service and (target == service or is_plain_below(target, service, depth=1)):
            return []
        if not any(names_release(target, store) for store in stores):
            allowed = " or ".join([*stores, service] if service else stores)
            raise FormatError(
                thing, f"{description} points outside the store", next=LINKS.format(allowed)
            )
        return []
    resolved = list(link[:-1])
    # The number of leading components of `resolved` that are known to be real directories.
    real_depth = len(resolved)
    must_be_real: list[Parts] = []
    for part in target.split("/"):
        if part in ("", "."):
            continue
        if part != "..":
            resolved.append(part)
            continue
        if not resolved:
            raise FormatError(thing, f"{description} points outside its own release")
        if len(resolved) > real_depth:
            must_be_real.append(tuple(resolved))
        resolved.pop()
        real_depth = min(real_depth, len(resolved))
    return must_be_real


def file_mode(mode: int) -> int:
    """Return the normalized mode of a packaged file.

    The mode is 0644, or 0444 if the file was read-only for all users. If any execute bit was set,
    all three are set. Special bits are removed.
    """
    base_mode = 0o444 if mode & 0o666 == 0o444 else 0o644
    execute_bits = 0o111 if mode & 0o111 else 0
    return base_mode | execute_bits


@dataclass(slots=True)
class ModeChanges:
    """A count of changed file and directory modes, with the first few as examples."""

    count: int = 0
    first: list[str] = field(default_factory=list)

    def add(self, name: str, before: int, after: int) -> None:
        before = stat.S_IMODE(before)
        if before != after:
            self.count += 1
            if len(self.first) < MODES_SHOWN:
                self.first.append(f"{name} {before:04o} → {after:04o}")

    def __str__(self) -> str:
        """Return a summary of the changes, or an empty string if there are none."""
        if not self.count:
            return ""
        listing = summarize_names(self.first, self.count, limit=len(self.first))
        return (
            "changed file permissions so that the package is world-readable and writable only by "
            f"its owner: {listing}"
        )


@dataclass(slots=True)
class ServiceLinks:
    """A check for an unsafe combination of symbolic links in a package.

    It records the first link to the service directory and the first link among the hooks and
    templates. A package with both is rejected, because the service user could redirect files that
    the supervisor reads as root.
    """

    service: str  # The service directory.
    thing: str
    to_service: str = ""  # The first link to the service directory.
    read_by_us: str = ""  # The first link among the files that the supervisor reads.

    def add(self, link: Parts, target: str) -> None:
        name = "/".join(link)
        if target == self.service or target.startswith(self.service + "/"):
            self.to_service = self.to_service or name
        if link[0] in READ_BY_US:
            self.read_by_us = self.read_by_us or name
        if self.to_service and self.read_by_us:
            cause = (
                f"{self.read_by_us!r} must not be a link, because {self.to_service!r} links to the "
                "service's directory"
            )
            raise FormatError(
                self.thing,
                cause,
                next=f"replace the link {self.read_by_us} with a copy of its target",
            )


def service_of(ident: Ident, root: str = "/hab") -> str:
    """Return the package's service directory under `root`."""
    return f"{root.rstrip('/')}/svc/{ident.name}"


def moved(target: str, before: str, after: str) -> str:
    """Replace the directory prefix `before` with `after`, if `target` has that prefix."""
    if target == before or target.startswith(before + "/"):
        return after + target[len(before) :]
    return target


def names_release(target: str, store: str) -> bool:
    """Return whether an absolute path is a release directory in `store` or is inside one."""
    return is_plain_below(target, store, depth=4)  # ORIGIN/NAME/VERSION/RELEASE


def is_plain_below(target: str, above: str, depth: int) -> bool:
    """Return whether `target` is at least `depth` levels under `above` and has no `..`."""
    if not target.startswith(above + "/"):
        return False
    parts = target[len(above) + 1 :].removesuffix("/").split("/")
    return len(parts) >= depth and not any(part in ("", ".", "..") for part in parts)
