"""Check that the host's glibc and libstdc++ are new enough for a package's programs.

The required version is recorded in the package's manifest, so depots can report it too. A package
without this entry, such as one built by Habitat or an older Stead, is installed without the check.
C libraries other than glibc are treated as having no version.
"""

from __future__ import annotations

import os
import re
from typing import Final

from hart.ident import Ident
from steadlib.errors import UsageError

# The glibc of the oldest supported hosts: Amazon Linux 2023 and RHEL 9.
OLDEST_GLIBC: Final = "2.34"
MANIFEST_LINE: Final = "* __C Library__: {}"
# For example, `* __C Library__: 2.34`.
MANIFEST_LINE_PATTERN: Final = re.compile(
    r"(?m)^\* __C Library__: (?P<version>[0-9]{1,3}(?:\.[0-9]{1,3})+)$"
)
CXX_MANIFEST_LINE: Final = "* __C++ Library__: {}"
# For example, `* __C++ Library__: 3.4.30`, which stands for the symbol version GLIBCXX_3.4.30.
CXX_MANIFEST_LINE_PATTERN: Final = re.compile(r"(?m)^\* __C\+\+ Library__: (3\.4\.[0-9]{1,3})$")
CXX_LIBRARY: Final = "libstdc++.so.6"


def parse_required_glibc(manifest: str) -> str | None:
    """Return the glibc version that a manifest requires, ignoring its embedded plan."""
    match = MANIFEST_LINE_PATTERN.search(manifest.partition("\n# Plan\n")[0])
    return match["version"] if match else None


def get_host_glibc() -> str | None:
    """Return the host's glibc version, or None if the host does not use glibc."""
    try:
        name, _, version = (os.confstr("CS_GNU_LIBC_VERSION") or "").partition(" ")
    except ValueError, OSError:
        return None
    return version if name == "glibc" else None


def get_host_glibcxx() -> str | None:
    """Return the newest GLIBCXX version of the host's libstdc++, or None if it is not found."""
    for directory in (f"/usr/lib/{os.uname().machine}-linux-gnu", "/usr/lib64", "/usr/lib"):
        # The file libstdc++.so.6.0.N provides the versions up to GLIBCXX_3.4.N.
        file_name = os.path.realpath(f"{directory}/{CXX_LIBRARY}").rpartition("/")[2]
        if match := re.fullmatch(r"libstdc\+\+\.so\.6\.0\.([0-9]+)", file_name):
            return f"3.4.{match[1]}"
    return None


def is_older(version: str, needed: str) -> bool:
    return parse_version(version) < parse_version(needed)


def parse_version(version: str) -> tuple[int, ...]:
    return tuple(int(part) for part in version.split(".") if part.isdigit())


def require_glibc(ident: Ident, needed: str | None, host_version: str | None) -> None:
    """Raise UsageError if the host's glibc is older than the package requires."""
    _require_library(ident, "glibc", needed, host_version)


def require_glibcxx(ident: Ident, manifest: str, host_version: str | None) -> None:
    """Raise UsageError if the host's libstdc++ is older than a package's manifest requires."""
    if match := CXX_MANIFEST_LINE_PATTERN.search(manifest.partition("\n# Plan\n")[0]):
        _require_library(ident, "libstdc++", match[1], host_version)


def _require_library(ident: Ident, name: str, needed: str | None, host_version: str | None) -> None:
    if needed is not None and host_version is not None and is_older(host_version, needed):
        raise UsageError(
            f"package {ident}",
            f"requires {name} {needed}, but this host has {host_version}",
            next=(
                "upgrade this host, or build the package on a system with the same or an older "
                f"{name}"
            ),
            needed=needed,
            here=host_version,
        )
