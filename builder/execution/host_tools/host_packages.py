"""Find host tools and libraries to use for build dependencies that no depot has.

If a host directory is laid out like a package, it is used directly as the dependency's prefix, so
paths that steps embed in files stay valid. Many hosts use a different layout for libraries. In that
case the prefix is a directory of symlinks that exists only during the build.
"""

from __future__ import annotations

import os
import shutil
from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass
from functools import lru_cache
from pathlib import Path
from typing import Final, NamedTuple

from builder.execution.host_tools.equivalents import (
    CERTIFICATES_PACKAGE,
    HOST_TOOL_ORIGINS,
    VERSION,
    iter_library_markers,
    program,
    satisfies_version,
)
from builder.execution.host_tools.owners import HostOwner, find_owners
from builder.execution.host_tools.tool_versions import KNOWN_TOOLS, query_tool_version
from hart.ident import Ident
from hart.installed.host_environment import find_ca_bundle
from steadlib.files import translate_os_errors

UPDATE_CA_CERTIFICATES: Final = "/usr/sbin/update-ca-certificates"
SYSTEM_PREFIXES: Final = ("/usr/local", "/usr")


class HostLocation(NamedTuple):
    """Where a program or library is installed on the host.

    `file` is one of its files. Either `prefix` is an existing directory, or `links` holds the
    symlinks from which to create one.
    """

    file: str
    prefix: str
    links: dict[str, str]


@dataclass(frozen=True, slots=True, kw_only=True)
class HostPackage:
    """A build dependency that the host provides.

    `declared_ident` is the dependency as the plan declares it, while `name` and `version` describe
    what the host has. `owner` is the system package that installed it, or None if it was installed
    another way. `links` maps names inside the prefix to paths on the host. If `links` is empty,
    `prefix` is an existing host directory.
    """

    declared_ident: Ident
    name: str
    version: str
    owner: HostOwner | None
    prefix: str = ""
    links: Mapping[str, str]
    is_base_system: bool = False  # Whether it stands for files that every host has.

    def get_prefix(self, support_dir: Path) -> Path:
        """Return the dependency's prefix, given the directory of the steps' support files."""
        if self.links:
            return support_dir / "host" / self.declared_ident.origin / self.declared_ident.name
        return Path(self.prefix)

    @property
    def aliases(self) -> tuple[str, ...]:
        """The names by which steps can look up the dependency's path."""
        return list_aliases(self.declared_ident)

    @property
    def identity(self) -> str:
        return f"{self.name} {self.version}".strip()

    def __str__(self) -> str:
        return f"{self.declared_ident} ({self.identity})"


def list_aliases(dependency: Ident) -> tuple[str, ...]:
    """Return the spellings of a dependency that `pkg_path_for` accepts."""
    names = [str(dependency), str(dependency.family), dependency.name]
    if dependency.version:
        names += [f"{name}/{dependency.version}" for name in names[1:]]
    return tuple(dict.fromkeys(names))


def describe_host_packages(packages: Iterable[HostPackage]) -> str:
    """Format the line of build output that lists the host-provided dependencies."""
    return f"using host-provided dependencies: {', '.join(map(str, packages))}"


def find_host_packages(
    dependencies: Iterable[Ident], search_path: str, architecture: str
) -> dict[Ident, HostPackage]:
    """Return the requested dependencies that the host has in an acceptable version.

    `search_path` is the caller's PATH, and `machine` is the architecture for which libraries are
    needed.
    """
    locations = {
        dependency: location
        for dependency in dependencies
        if dependency.origin in HOST_TOOL_ORIGINS
        and (location := locate_on_host(dependency.name, search_path, architecture)) is not None
    }
    identities = identify_files(
        tuple(
            (program(dependency.name), location.file) for dependency, location in locations.items()
        )
    )
    packages: dict[Ident, HostPackage] = {}
    for dependency, (name, version, owner) in zip(locations, identities, strict=True):
        location = locations[dependency]
        if satisfies_version(dependency, version):
            packages[dependency] = HostPackage(
                declared_ident=dependency,
                name=name,
                version=version,
                owner=owner,
                prefix=location.prefix,
                links=location.links,
            )
    return packages


def locate_on_host(name: str, search_path: str, architecture: str) -> HostLocation | None:
    """Locate a program or library on the host, or return None if it is missing."""
    if name == CERTIFICATES_PACKAGE:
        bundle = find_ca_bundle()
        if bundle is None:
            return None
        # On Debian, no package owns the bundle because it is generated at install time.
        packaged_file = UPDATE_CA_CERTIFICATES if Path(UPDATE_CA_CERTIFICATES).exists() else bundle
        links = {"ssl/cert.pem": bundle, "ssl/certs/cacert.pem": bundle}
        return HostLocation(packaged_file, prefix="", links=links)
    if (library := next(find_library_locations(name, architecture), None)) is not None:
        return library
    executable = shutil.which(program(name), path=search_path)
    if executable is None:
        return None
    file = Path(executable)
    resolved = file.resolve()
    # A symlink in /usr/bin may point into the tool's own directory, as it does for Java.
    for candidate in (resolved, file):
        if candidate.name == file.name and candidate.parent.name in ("bin", "sbin"):
            return HostLocation(str(resolved), prefix=str(candidate.parent.parent), links={})
    return HostLocation(str(resolved), prefix="", links={"bin": str(file.parent)})


def find_library_locations(name: str, architecture: str) -> Iterator[HostLocation]:
    """Yield each location of a library's development files for the given architecture."""
    multiarch = f"{architecture}-linux-gnu"
    cross = f"/usr/{multiarch}"  # Distributions install libraries for cross compilers here.
    for base in (*SYSTEM_PREFIXES, cross):
        # The plain lib directories of a system prefix hold only the host's own architecture.
        is_foreign = base != cross and architecture != os.uname().machine
        lib_dirs = [f"{base}/lib/{multiarch}"]
        if not is_foreign:
            lib_dirs += [f"{base}/lib64", f"{base}/lib"]
        library = next((lib_dir for lib_dir in lib_dirs if Path(lib_dir).is_dir()), None)
        if library is None:
            continue
        search_dirs = {
            "include": (f"{base}/include", f"{base}/include/{multiarch}"),
            "pkgconfig": (f"{library}/pkgconfig", f"{base}/share/pkgconfig"),
        }
        for marker_file in iter_library_markers(name):
            kind, _, rest = marker_file.partition("/")
            for directory in search_dirs[kind]:
                if (file := Path(directory, rest)).is_file():
                    links = {
                        "bin": f"{base}/bin",
                        "include": f"{base}/include",
                        "lib": library,
                        "share": f"{base}/share",
                    }
                    yield HostLocation(str(file), prefix="", links=links)


@lru_cache(maxsize=16)
def identify_files(files: Sequence[tuple[str, str]]) -> Sequence[tuple[str, str, HostOwner | None]]:
    """Return the name, version and owning package for each (tool name, file) pair."""
    owner_by_file = find_owners([file for _, file in files]) if files else {}
    identities: list[tuple[str, str, HostOwner | None]] = []
    for name, file in files:
        if owner := owner_by_file.get(file):
            identities.append((owner.name, owner.version, owner))
        else:
            identities.append((name, query_version_number(name, Path(file)), None))
    return identities


def query_version_number(name: str, file: Path) -> str:
    """Return the version that a tool reports, or "" if it is unknown.

    Only known tools are executed, because a plan can name an arbitrary program.
    """
    version = VERSION.search(query_tool_version(name, file)) if name in KNOWN_TOOLS else None
    return version[0] if version else ""


def create_prefix_links(packages: Iterable[HostPackage], support_dir: Path) -> None:
    """Create the symlink prefixes in the directory of the steps' support files."""
    for package in packages:
        for name, target in package.links.items():
            link_path = package.get_prefix(support_dir) / name
            with translate_os_errors(link_path):
                link_path.parent.mkdir(parents=True, exist_ok=True)
                if not link_path.is_symlink():
                    link_path.symlink_to(target)
