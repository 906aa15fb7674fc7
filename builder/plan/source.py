"""The data model for a plan's sources, and the table of source types.

Every source has at least one pin (a download location), and pins are tried in order. See
source_table.py for parsing sources and builder/source for fetching them.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Mapping
from dataclasses import dataclass, field
from enum import StrEnum
from pathlib import PurePosixPath
from typing import Final
from urllib.parse import urlsplit

from builder.plan.private_content import without_credentials

SHA256 = re.compile(r"[0-9a-f]{64}")
COMMIT = re.compile(r"[0-9a-f]{40}")
GIT_ADDRESS = re.compile(r"git\+(?P<url>(?:https|file)://[^#]+)#(?P<commit>[0-9a-f]{40})")
# Matches a relative path without ".." components, colons or control characters.
RELATIVE = re.compile(r"(?!/)(?!(?:.*/)?\.\.(?:/|\Z))[^\x00-\x1f\x7f:]{1,255}")
ARCHIVE_SUFFIXES = (
    ".tar",
    ".tar.gz",
    ".tgz",
    ".tar.bz2",
    ".tbz2",
    ".tbz",
    ".tar.xz",
    ".txz",
    ".zip",
    ".crate",
    ".whl",
)


class Scheme(StrEnum):
    """A source type, named after the key that selects it in a [[source]] table."""

    URL = "url"
    FILE = "file"
    PYPI = "pypi"
    NPM = "npm"
    DEBIAN = "debian"
    DEB = "deb"
    GIT = "git"


@dataclass(frozen=True, slots=True, kw_only=True)
class PackageName:
    """The components of a package URL (purl)."""

    type: str
    name: str
    version: str
    qualifiers: Mapping[str, str] = field(default_factory=dict)


@dataclass(frozen=True, slots=True, kw_only=True)
class SourceType:
    """The rules for one source type.

    The type's `fetch` function is in the `builder.source` module that is named after its key.

    - `pattern` validates the key's value, and `form` describes the expected format. If they aren't
      set, the value is a URL.
    - `keys` lists the keys that are specific to this type.
    - `needs_sha256` is true if only a checksum can detect that the content has changed.
    - `filename` derives the file name. If it is None, the fetched file keeps its name.
    - `package` derives the source's name in a package index.
    """

    pattern: re.Pattern[str] | None = None
    form: str = ""
    keys: tuple[str, ...] = ()
    needs_sha256: bool = True
    filename: Callable[[str], str] | None = None
    package: Callable[[str], PackageName] | None = None


def filename_of(url: str) -> str:
    """Return the last segment of a URL's path, sanitized for use as a file name."""
    last = urlsplit(url).path.rsplit("/", 1)[-1]
    safe = "".join(
        char if char.isascii() and (char.isalnum() or char in "._+@~=,-") else "_" for char in last
    )[:200]
    return safe if safe.strip("._") else "source"


def npm_filename(locator: str) -> str:
    name, _, version = locator.rpartition("@")
    return f"{name.removeprefix('@').replace('/', '-')}-{version}.tgz"


def npm_package(locator: str) -> PackageName:
    name, _, version = locator.rpartition("@")
    return PackageName(type="npm", name=name, version=version)


def pypi_package(locator: str) -> PackageName:
    name, _, version = locator.partition("==")
    return PackageName(type="pypi", name=re.sub(r"\[.*\]", "", name), version=version)


def debian_package(locator: str) -> PackageName:
    name, _, version = locator.partition("=")
    return PackageName(
        type="deb", name=f"debian/{name}", version=version, qualifiers={"arch": "source"}
    )


def deb_package(locator: str) -> PackageName:
    name, _, version = locator.split(maxsplit=1)[0].partition("=")
    return PackageName(type="deb", name=f"debian/{name}", version=version)


SOURCE_TYPES: Final[Mapping[Scheme, SourceType]] = {
    Scheme.URL: SourceType(filename=filename_of),
    Scheme.FILE: SourceType(
        pattern=RELATIVE,
        form="a path inside the plan directory",
        needs_sha256=False,  # A local file is as trusted as the plan itself.
        filename=lambda path: PurePosixPath(path).name,
    ),
    Scheme.PYPI: SourceType(
        pattern=re.compile(
            r"[A-Za-z0-9]([A-Za-z0-9._-]*[A-Za-z0-9])?\s*==\s*[A-Za-z0-9][A-Za-z0-9.!+_-]*"
        ),
        form="of the form name==1.2.3",
        keys=("format",),
        package=pypi_package,
    ),
    Scheme.NPM: SourceType(
        pattern=re.compile(
            r"(@[a-z0-9][a-z0-9._-]*/)?[a-z0-9][a-z0-9._-]*@[0-9]+\.[0-9]+\.[0-9]+(-[0-9A-Za-z.-]+)?(\+[0-9A-Za-z.-]+)?"
        ),
        form="of the form name@1.2.3",
        filename=npm_filename,
        package=npm_package,
    ),
    Scheme.DEBIAN: SourceType(
        pattern=re.compile(r"[a-z0-9][a-z0-9+.-]+(=([0-9]+:)?[0-9][A-Za-z0-9.+~:-]*)?"),
        form="of the form name or name=1:2.3-4",
        keys=("debian_file",),
        package=debian_package,
    ),
    Scheme.DEB: SourceType(
        pattern=re.compile(r"[a-z0-9][a-z0-9+.-]+(=\S+)?( [a-z0-9][a-z0-9+.-]+(=\S+)?){0,20}"),
        form="a space-separated list of package names",
        package=deb_package,
    ),
    # The commit ID is already a hash of the content.
    Scheme.GIT: SourceType(keys=("commit", "submodules"), needs_sha256=False),
}


class WheelOrSdist(StrEnum):
    """The distribution format of a Python package."""

    WHEEL = "wheel"
    SDIST = "sdist"


@dataclass(frozen=True, slots=True, kw_only=True)
class Pin:
    """A location from which a source can be fetched.

    `locator` is the URL, path or package name, depending on `scheme`. `sha256` is 64 lowercase hex
    digits, or None if the plan doesn't specify a checksum.
    """

    scheme: Scheme
    locator: str
    sha256: str | None
    format: WheelOrSdist = WheelOrSdist.WHEEL  # For `pypi` sources only.
    # The file to take from the source package, for `debian` sources only.
    debian_file: str | None = None
    # The commit ID as 40 lowercase hex digits. Only `git` sources have one, and they require it.
    commit: str | None = None
    submodules: bool = False  # For `git` sources only.
    unpack: bool | None = None  # If None, the file name determines whether the file is unpacked.
    # The number of leading path components to strip. If None, a single top-level directory is
    # stripped.
    strip: int | None = None
    # Many old plans use HTTP URLs, so plan.sh allows them for sources that have a checksum.
    plain_http: bool = False

    @property
    def needs_sha256(self) -> bool:
        return SOURCE_TYPES[self.scheme].needs_sha256

    def unpacks(self, filename: str) -> bool:
        """Return whether the file should be unpacked."""
        if self.unpack is not None:
            return self.unpack
        return filename.lower().endswith(ARCHIVE_SUFFIXES)

    def __str__(self) -> str:
        """Describe the location for use in messages."""
        if self.scheme is Scheme.URL:
            return without_credentials(self.locator)
        return f"{self.scheme} {self.locator}"


def pin_of_address(address: str, sha256: str | None) -> Pin:
    """Return the Pin for a download URL in a plan.sh.

    The URL refers either to a file or to a commit, in the form git+https://HOST/REPOSITORY#COMMIT.
    A file may be fetched over plain HTTP if its checksum is known.
    """
    if match := GIT_ADDRESS.fullmatch(address):
        return Pin(scheme=Scheme.GIT, locator=match["url"], commit=match["commit"], sha256=sha256)
    return Pin(scheme=Scheme.URL, locator=address, sha256=sha256, plain_http=sha256 is not None)


@dataclass(frozen=True, slots=True, kw_only=True)
class Source:
    """A source file, with the locations to try in order and its destination in the build."""

    pins: tuple[Pin, ...]
    filename: str | None = None
    into: str = "."


@dataclass(frozen=True, slots=True, kw_only=True)
class FolderSource:
    """An application directory that is copied to `into`.

    `path` is relative to the application root. `include` lists paths in the directory to copy even
    if Git ignores them or their names suggest credentials, databases or generated files.
    """

    path: str
    into: str = "."
    include: tuple[str, ...] = ()
    keeps_links: bool = False  # Whether all symlinks are copied as they are, as an image needs.


@dataclass(frozen=True, slots=True, kw_only=True)
class LockSource:
    """A lock file whose packages are all treated as sources.

    `path` is relative to the application root. `extras` and `groups` select among the locked
    packages, and `member` selects those of the workspace member in that directory.

    `python` is the Python version that compiled packages must target. If it is None, the version
    that the steps use applies. If `interpreter` is true, that Python is also bundled in the
    package.
    """

    path: str
    python: str | None = None
    extras: tuple[str, ...] = ()
    groups: tuple[str, ...] = ()
    interpreter: bool = False
    member: str | None = None
    # The source subdirectory in which to install the packages, or None if a step installs them.
    into: str | None = None
