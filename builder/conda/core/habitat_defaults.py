"""List what the replacement of a `core` package needs in order to work like the original.

conda-forge compiles the same software with other users, paths and compilers. The table applies only
to a dependency that was written as `core/NAME`, and never to `conda:NAME`.
"""

from __future__ import annotations

import re
from collections.abc import Collection, Iterable, Iterator, Mapping
from typing import Final

from msgspec import Struct


class MavenArchive(Struct, frozen=True):
    """A program that conda-forge lacks, and that its makers publish in Maven Central."""

    group: str
    name: str
    version: str
    sha256: str
    into: str  # The directory in the environment.


class Defaults(Struct, frozen=True, kw_only=True):
    """The differences between a `core` package and its replacement.

    All paths are relative to the environment. The first five attributes change its files, so an
    environment with any of them becomes a package of its own.
    """

    archive: MavenArchive | None = None
    scripts: Mapping[str, str] = {}  # Maps each path to a file in builder/conda/habitat_files.
    copies: Mapping[str, str] = {}  # Maps each path to the file or directory to copy there.
    removed: tuple[str, ...] = ()
    exported: Mapping[str, str] = {}  # Variables for builds and services, which may use $prefix.
    home: str = ""  # The directory that has the original's layout, if it is not the top one.
    # The variables for the callbacks. A value may refer to $HOME and to $environment.
    variables: Mapping[str, str] = {}
    variables_without_compiler: Mapping[str, str] = {}
    # A server whose defaults Stead cannot supply, and the settings that a plan must make instead.
    unmatched_server: tuple[str, str] | None = None

    @property
    def changes_files(self) -> bool:
        return bool(self.archive or self.scripts or self.copies or self.removed or self.exported)


# Many plans are older than Go's modules. conda-forge's Go calls its compiler by a longer name.
_GO_VARIABLES: Final = {"GO111MODULE": "auto", "CC": "gcc", "CXX": "g++"}
# Python before 3.9 links extensions with --sysroot=/, where the compiler's C library is missing.
_OLD_PYTHON_VARIABLES: Final = {
    "LDSHARED": "gcc -shared -L$environment/lib -Wl,-rpath,$environment/lib"
}
_NGINX_INCLUDES: Final = ("fastcgi.conf", "fastcgi_params", "mime.types", "scgi_params")
_TOMCAT: Final = ("org.apache.tomcat", "tomcat")
_TOMCAT_7_SHA256: Final = "ebfeb051e6da24bce583a4105439bfdafefdc7c5bdd642db2ab07e056211cb31"
_TOMCAT_8_SHA256: Final = "163abe51289dd09dc375791888d6f2d5508c06050548dc4fc7700251f4bebaca"
# Each key is a pattern for the names of `core` packages.
DEFAULTS: Final = {
    r"busybox(-static)?": Defaults(scripts={"bin/chpst": "chpst.sh"}, copies={"bin/ash": "bin/sh"}),
    r"go[\d_]*": Defaults(
        home="go", variables=_GO_VARIABLES, variables_without_compiler={"CGO_ENABLED": "0"}
    ),
    r"(corretto|openjdk|jdk|jre)\d*": Defaults(home="lib/jvm"),
    r"nginx": Defaults(
        scripts={"bin/nginx": "nginx.sh", "sbin/nginx": "nginx.sh"},
        copies={
            "libexec/nginx": "sbin/nginx",
            "html": "etc/nginx/default-site",
            "modules": "lib/nginx/modules",
            **{f"config/{name}": f"etc/nginx/{name}" for name in _NGINX_INCLUDES},
            "config/uwsgi_params": "etc/nginx/uwsgi_params",
        },
    ),
    # node-gyp would download the headers that the package already has.
    r"node\d*": Defaults(variables={"npm_config_nodedir": "$environment"}),
    r"openldap": Defaults(
        unmatched_server=("slapd", "the configuration (-f or -F), the user (-u) and `directory`")
    ),
    r"openssh": Defaults(
        unmatched_server=("sshd", "the configuration (-f), logging (-e), `HostKey` and `PidFile`")
    ),
    r"php": Defaults(
        unmatched_server=("php-fpm", "the configuration (-y), `error_log`, `user` and `group`")
    ),
    # virtualenv copies the interpreter, which looks for its library relative to itself.
    r"python2": Defaults(
        copies={"lib/libpython/libpython2.7.so.1.0": "lib/libpython2.7.so.1.0"},
        exported={"LD_LIBRARY_PATH": "$prefix/lib/libpython"},
        variables=_OLD_PYTHON_VARIABLES,
    ),
    r"python3[678]": Defaults(variables=_OLD_PYTHON_VARIABLES),
    # conda-forge's gemrc overrides GEM_HOME. A build cannot install gems into a dependency.
    r"bundler|ruby[\d_]*": Defaults(removed=("etc/gemrc",), variables={"GEM_HOME": "$HOME/.local"}),
    r"runit": Defaults(scripts={"bin/chpst": "chpst.sh"}),
    # conda-forge has only stable compilers, which accept unstable features with this variable.
    r"rust-nightly": Defaults(variables={"RUSTC_BOOTSTRAP": "1"}),
    r"scaffolding-go": Defaults(
        scripts={"lib/scaffolding.sh": "scaffolding-go.bash"}, variables=_GO_VARIABLES
    ),
    r"scaffolding-node": Defaults(scripts={"lib/scaffolding.sh": "scaffolding-node.bash"}),
    r"tomcat7": Defaults(archive=MavenArchive(*_TOMCAT, "7.0.109", _TOMCAT_7_SHA256, "tc")),
    r"tomcat8": Defaults(archive=MavenArchive(*_TOMCAT, "8.5.100", _TOMCAT_8_SHA256, "tc")),
}


def find_defaults(name: str) -> Defaults:
    """Return the entry for the name of a `core` package. Most packages have an empty one."""
    matches = (entry for pattern, entry in DEFAULTS.items() if re.fullmatch(pattern, name))
    return next(matches, Defaults())


def iter_server_warnings(replaced: Collection[str], run_command: str) -> Iterator[str]:
    """Yield a warning if a service runs a server that keeps conda-forge's defaults."""
    for name in replaced:
        if server := find_defaults(name).unmatched_server:
            program, settings = server
            if re.search(rf"\b{program}\b", run_command):
                yield (
                    f"conda-forge's {program} may have other default paths and users than "
                    f"core/{name}; next: set {settings}, then depend on conda:{name}"
                )


def select_file_changes(names: Iterable[str]) -> list[Defaults]:
    """Return the entries that change an environment's files, once each and in the table's order."""
    entries = [find_defaults(name) for name in names]
    return [entry for entry in DEFAULTS.values() if entry.changes_files and entry in entries]
