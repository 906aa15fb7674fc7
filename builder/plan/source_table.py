"""Parse the [[source]] tables of a plan.toml.

A source has one or more pins. A pin is a download location with the checksum that it must match.

Each `take_*` method of a `TableReader` consumes a key. The reader keeps the unread keys in `left`
and the valid keys in `known`, and `finish()` reports the unread keys as unknown.
"""

from __future__ import annotations

import re
from pathlib import PurePosixPath
from typing import Final
from urllib.parse import urlsplit

from builder.plan.lock_kinds import KINDS, kind_of
from builder.plan.source import (
    COMMIT,
    RELATIVE,
    SHA256,
    SOURCE_TYPES,
    FolderSource,
    LockSource,
    Pin,
    Scheme,
    Source,
    WheelOrSdist,
)
from builder.plan.table_reader import TableReader

# The limit on the sources and alternates of a plan. A vendored npm tree should be a single archive
# instead.
PLAN_SOURCES_MAX: Final = 256
FILENAME = re.compile(r"(?!\.{1,2}\Z)[A-Za-z0-9._+@~=,:-]{1,200}")
PYTHON = re.compile(r"3\.[0-9]{1,2}(\.[0-9]{1,2})?")
GROUP = re.compile(r"[A-Za-z0-9]([A-Za-z0-9._-]{0,100}[A-Za-z0-9])?")
# Matches a variable such as $version or ${pkg_name}, or the start of a template expression.
STEP_VARIABLE = re.compile(r"\$\{?(?:pkg_)?(?:name|version|origin|release)\b|\{\{")
# Maps keys that users commonly try in [[source]] to the correct keys, for error messages.
FROM_SOURCES = {
    "shasum": "sha256",
    "sha": "sha256",
    "checksum": "sha256",
    "hash": "sha256",
    "path": "file",
    "dir": "into",
}


def read_sources(
    top: TableReader,
) -> tuple[tuple[Source, ...], tuple[FolderSource, ...], tuple[LockSource, ...]]:
    """Parse all [[source]] tables into downloads, application directories and lock files."""
    downloads: list[Source] = []
    folders: list[FolderSource] = []
    locks: list[LockSource] = []
    for reader in top.take_tables("source", limit=PLAN_SOURCES_MAX, aliases=FROM_SOURCES):
        if reader.has("folder"):
            folders.append(_read_folder_source(reader))
        elif reader.has("lock"):
            locks.append(read_lock(reader))
        else:
            downloads.append(read_source(reader))
    return tuple(downloads), tuple(folders), tuple(locks)


def _read_folder_source(reader: TableReader) -> FolderSource:
    """Parse a source that copies a directory of the application."""
    description = "a path inside the application directory"
    if str(reader.left.get("folder")).startswith(".."):
        description += (
            "; to share code, move the plan to habitat/NAME/ in the repository's root, which then "
            "is that directory"
        )
    path = reader.take_text("folder", required=True, pattern=RELATIVE, what=description)
    include = reader.take_texts(
        "include", pattern=RELATIVE, what="a path inside this source directory"
    )
    source = FolderSource(path=path or ".", into=take_into(reader), include=include or ())
    reader.finish()
    return source


def read_lock(reader: TableReader) -> LockSource:
    """Parse a lock file source. The file name determines the package manager."""
    path = reader.take_text(
        "lock", required=True, pattern=RELATIVE, what="a path inside the application directory"
    )
    kind = kind_of(path or "")
    if path is not None and kind is None:
        reader.problem(
            "lock",
            f"{path!r} is not a supported lock file (supported: "
            f"{', '.join(kind.shown for kind in KINDS)})",
        )
    source = LockSource(
        path=path or "",
        python=reader.take_text("python", pattern=PYTHON, what="a Python version, such as 3.12"),
        extras=reader.take_texts("extras", pattern=GROUP, what="the name of an extra") or (),
        groups=reader.take_texts("groups", pattern=GROUP, what="the name of a group") or (),
        interpreter=reader.take("interpreter", bool, default=False),
        member=reader.take_text(
            "member", pattern=RELATIVE, what="the directory of a workspace member"
        ),
        into=reader.take_text(
            "into", pattern=RELATIVE, what="a directory relative to the source directory"
        ),
    )
    if source.interpreter and kind is not None and kind.name != "python":
        reader.problem("interpreter", f"interpreter requires a Python lock file, not {path}")
    if source.member is not None and PurePosixPath(source.path).name != "uv.lock":
        reader.problem(
            "member", f"member selects a uv workspace member and requires uv.lock, not {path}"
        )
    if source.into is not None and kind is not None and not kind.installs:
        reader.problem(
            "into",
            f"into is not supported for {path}, whose packages are installed by a build step",
        )
    reader.finish()
    return source


def take_into(reader: TableReader) -> str:
    """Read the directory into which a source goes, defaulting to the source directory itself."""
    directory = reader.take_text(
        "into", pattern=RELATIVE, what="a directory relative to the source directory"
    )
    return directory or "."


def read_source(reader: TableReader) -> Source:
    """Parse one [[source]] table and its [[source.alternate]] tables."""
    main_pin = read_pin(reader, main=None)
    pins = [main_pin]
    for alternate in reader.take_tables("alternate", limit=PLAN_SOURCES_MAX, aliases=FROM_SOURCES):
        pins.append(read_pin(alternate, main=main_pin))
        alternate.finish()
    source = Source(
        pins=tuple(pin for pin in pins if pin is not None),
        filename=reader.take_text("filename", pattern=FILENAME, what="a plain file name"),
        into=take_into(reader),
    )
    reader.finish()
    return source


def read_pin(reader: TableReader, main: Pin | None) -> Pin | None:
    """Parse the location, checksum and unpacking options of a source or an alternate.

    An alternate inherits its unpacking options from `main`, the source's first location.
    """
    schemes = [scheme for scheme in Scheme if reader.has(scheme.value)]
    reader.known.update(scheme.value for scheme in Scheme)
    sha256 = take_sha256(reader)
    package_format = _take_python_format(reader) if schemes == [Scheme.PYPI] else None
    debian_file = None
    if schemes == [Scheme.DEBIAN]:
        debian_file = reader.take_text("debian_file", pattern=FILENAME, what="a plain file name")
    commit = None
    submodules = False
    if schemes == [Scheme.GIT]:
        commit = take_commit(reader)
        submodules = reader.take("submodules", bool, default=False)
    unpack = reader.take("unpack", bool, default=main.unpack if main else None)
    strip = main.strip if main else None
    if reader.has("strip"):
        strip = reader.take_whole("strip", low=0, high=16)
    reader.known.add("strip")
    if len(schemes) != 1:
        _report_scheme_count(reader, schemes)
        return None
    (scheme,) = schemes
    locator = _take_locator(reader, scheme)
    if locator is None:
        return None
    if scheme is Scheme.GIT:
        strip = 1 + (strip or 0)  # A commit is fetched as an archive with one top-level directory.
    return Pin(
        scheme=scheme,
        locator=locator,
        sha256=sha256,
        format=WheelOrSdist(package_format or WheelOrSdist.WHEEL),
        debian_file=debian_file,
        commit=commit,
        submodules=submodules,
        unpack=unpack,
        strip=strip,
    )


def _take_python_format(reader: TableReader) -> str | None:
    """Read the format of a PyPI source, or return None if it is missing or invalid."""
    package_format = reader.take_text("format")
    if package_format is not None and package_format not in tuple(WheelOrSdist):
        reader.problem("format", f"{package_format!r} is neither 'wheel' nor 'sdist'")
        return None
    return package_format


def _report_scheme_count(reader: TableReader, schemes: list[Scheme]) -> None:
    """Report that a table gives no location, or several."""
    choices = ", ".join([*Scheme, "folder", "lock"])
    reader.problem(
        None,
        f"a source must set exactly one of {choices} (found {' and '.join(schemes) or 'none'})",
    )
    for scheme in schemes:  # Consume the keys, so that they aren't also reported as unknown.
        reader.left.pop(scheme.value)


def _take_locator(reader: TableReader, scheme: Scheme) -> str | None:
    """Read the URL, path or package name of a source, or return None if it is invalid."""
    rules = SOURCE_TYPES[scheme]
    locator = reader.take_text(scheme.value, required=True, pattern=rules.pattern, what=rules.form)
    if locator is None:
        return None
    # Allow spaces as in requirements files, e.g. `name == 1.2.3`.
    locator = "".join(locator.split()) if scheme is Scheme.PYPI else locator.strip()
    is_url = rules.pattern is None
    if is_url and (url_error := url_fault(locator, local=scheme is Scheme.GIT)):
        reader.problem(scheme.value, url_error)
        return None
    return locator


def take_sha256(reader: TableReader) -> str | None:
    """Read a checksum, which may have the prefixes that pip's requirements files use."""
    sha256 = reader.take_text("sha256")
    if sha256 is None:
        return None
    sha256 = sha256.strip().lower().removeprefix("--hash=").removeprefix("sha256:")
    if not SHA256.fullmatch(sha256):
        reader.problem("sha256", f"{sha256!r} is not 64 hex digits")
        return None
    return sha256


def take_commit(reader: TableReader) -> str | None:
    """Read the commit ID that a Git source requires."""
    if not reader.left.get("commit"):
        reader.problem(
            "git",
            "commit is missing; to list the commits of branches and tags: git ls-remote ADDRESS",
        )
    return reader.take_text(
        "commit",
        pattern=COMMIT,
        what="a full commit ID (40 lowercase hex digits, as printed by git rev-parse)",
    )


def url_fault(url: str, *, local: bool = False) -> str | None:
    """Return the reason why a source URL is invalid, or None if it is valid.

    If `local` is true, file:// URLs are also accepted.
    """
    if local and url.startswith("file:///"):
        return None
    try:
        parts = urlsplit(url)
        host = parts.hostname
        _port = parts.port  # Reading the port raises ValueError if it is invalid.
    except ValueError as error:
        return f"{url!r} is not a URL: {error}"
    if url.startswith(("git@", "ssh://")):
        return f"{url!r} is not an https URL; use the repository's https URL instead of SSH"
    if parts.scheme != "https":
        return (
            f"{url!r} is not an https URL; other source types are "
            f"{', '.join(scheme for scheme in Scheme if scheme is not Scheme.URL)}"
        )
    if not host:
        return f"{url!r} has no host"
    if parts.username is not None or parts.password is not None:
        return "a source's URL must not contain a user name or password"
    if match := STEP_VARIABLE.search(url):
        return (
            f"{url!r} contains {match[0]!r}, but variables are not expanded in URLs: "
            "use the literal value"
        )
    if any(not char.isascii() or char.isspace() or not char.isprintable() for char in url):
        return f"{url!r} contains a space or a character that must be %-encoded"
    return None
