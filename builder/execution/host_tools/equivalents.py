"""Map packages in the `core` origin to equivalent programs and libraries on the host.

The `core` origin is the namespace of Habitat's standard packages, such as core/gcc. A package that
is not listed here maps to the program or pkg-config module of the same name.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from typing import Final

from hart.ident import Ident

HOST_ORIGIN: Final = "host"  # This origin refers to a host tool regardless of what depots contain.
# Packages in other origins are not standard tools, so their names do not identify host programs.
HOST_TOOL_ORIGINS: Final = ("core", HOST_ORIGIN)
PROGRAMS: Final = {
    "binutils": "ld",
    "busybox-static": "busybox",
    "coreutils": "env",
    "cpanminus": "cpanm",
    "diffutils": "diff",
    "findutils": "find",
    "gettext": "msgfmt",
    "gnupg": "gpg",
    "inetutils": "hostname",
    "jdk": "javac",
    "jq-static": "jq",
    "libtool": "libtoolize",
    "llvm": "llvm-config",
    "maven": "mvn",
    "musl": "musl-gcc",
    "openssh": "ssh",
    "procps-ng": "ps",
    "python": "python3",
    "rust": "rustc",
    "tcl": "tclsh",
    "texinfo": "makeinfo",
    "util-linux": "mount",
}
HEADERS: Final = {
    "boost": "boost/version.hpp",
    "bzip2": "bzlib.h",
    "gcc-libs": "stdio.h",
    "glibc": "stdio.h",
    "gmp": "gmp.h",
    "libaio": "libaio.h",
    "linux-headers": "linux/version.h",
    "pcre": "pcre.h",
    "readline": "readline/readline.h",
}
PKG_CONFIG_MODULES: Final = {
    "glib": "glib-2.0",
    "icu": "icu-uc",
    "libpthread-stubs": "pthread-stubs",
    "libxml2": "libxml-2.0",
    "libyaml": "yaml-0.1",
    "pcre2": "libpcre2-8",
    "sqlite": "sqlite3",
    "util-macros": "xorg-macros",
    "xz": "liblzma",
}
CERTIFICATES_PACKAGE: Final = "cacerts"
VERSION: Final = re.compile(r"\d+(?:\.\d+)*")


def program(name: str) -> str:
    """Return the name of the executable that represents a package."""
    return PROGRAMS.get(name, name)


def iter_library_markers(name: str) -> Iterator[str]:
    """Yield paths, any one of which shows that a library's development files are installed.

    Each path starts with `include/` or `pkgconfig/`.
    """
    if name in HEADERS:
        yield f"include/{HEADERS[name]}"
    elif name in PKG_CONFIG_MODULES:
        yield f"pkgconfig/{PKG_CONFIG_MODULES[name]}.pc"
    else:
        yield f"pkgconfig/{name}.pc"
        yield f"pkgconfig/lib{name}.pc"


def satisfies_version(dependency: Ident, version: str) -> bool:
    """Return whether the host's version of a tool satisfies a dependency.

    For example, 12.2.0-14 satisfies both 12.2.0 and 12.2. A dependency that is pinned to a release
    never matches, because host tools have no release.
    """
    if dependency.release is not None:
        return False
    if dependency.version is None:
        return True
    # Skip the distribution's epoch, which precedes the colon.
    match = VERSION.search(version.rpartition(":")[2])
    return match is not None and f"{match[0]}.".startswith(f"{dependency.version}.")
