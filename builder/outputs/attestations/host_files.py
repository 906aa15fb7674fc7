"""Find the programs and libraries that a build copied from its host.

A file is considered copied if the host has a file with the same name and content. The host's
package manager is then asked which package owns that file.
"""

from __future__ import annotations

import os
import re
from collections.abc import Callable, Iterator, Mapping, Sequence
from pathlib import Path
from typing import Final

from builder.execution.host_tools.owners import HostOwner, find_owners, read_os_release
from builder.outputs.attestations.core.component import Component, make_component
from hart.file_list import hash_file

DETECTED_AS_COPY: Final = "copied from the host"
HOST_DIRECTORIES: Final = (
    "/usr/bin",
    "/usr/sbin",
    "/usr/lib",
    "/usr/lib64",
    "/usr/local/bin",
    "/usr/local/lib",
    "/usr/lib/{arch}-linux-gnu",
)
# Matches a path such as "bin/ffmpeg" or "lib/libz.so.1".
PROGRAM_OR_LIBRARY: Final = re.compile(r"(?:.*/)?(?:s?bin/[^/]+|[^/]+\.so(?:\.[\d.]+)?)")


def find_copied_components(
    tree: Path, files: Mapping[str, str], on_copy: Callable[[str], None] = lambda _path: None
) -> Iterator[Component]:
    """Yield the host packages whose files were copied into a tree.

    `files` maps each path in the tree to its BLAKE2b-256 checksum. `on_copy` receives the host
    path of each copied file.
    """
    host_paths = {
        path: digest
        for name, digest in files.items()
        if PROGRAM_OR_LIBRARY.fullmatch(name)
        for path in find_identical_host_file(tree / name, digest)
    }
    for path in host_paths:
        on_copy(path)
    if host_paths:
        yield from iter_owner_components(sorted(host_paths), read_os_release())


def find_identical_host_file(file: Path, digest: str) -> Iterator[str]:
    """Yield the path of the first host file that has the same name and content, if any."""
    size = file.stat().st_size
    for directory in HOST_DIRECTORIES:
        path = f"{directory.format(arch=os.uname().machine)}/{file.name}"
        try:
            # os.stat is faster than pathlib.
            if os.stat(path).st_size == size and hash_file(os.path.realpath(path)) == digest:  # noqa: PTH116
                yield path
                return
        except OSError:
            continue


def iter_owner_components(
    paths: Sequence[str], os_release: Mapping[str, str]
) -> Iterator[Component]:
    """Yield a component for each host package that owns one of the files.

    A file that belongs to no package becomes a component itself. `os_release` holds the fields of
    the host's os-release file.
    """
    owners_by_path = find_owners(paths)
    yield from (
        build_host_component(owner, os_release, detected_by=DETECTED_AS_COPY)
        for owner in dict.fromkeys(owners_by_path.values())
    )
    yield from (
        Component(name=path, detected_by=(DETECTED_AS_COPY,))
        for path in paths
        if path not in owners_by_path
    )


def build_host_component(
    owner: HostOwner, os_release: Mapping[str, str], *, detected_by: str, development: bool = False
) -> Component:
    """Return the component for a host package, with the qualifiers that scanners expect."""
    distribution = os_release.get("ID", "linux")
    upstream = {"upstream": owner.source} if owner.source != owner.name else {}
    qualifiers = {
        "arch": owner.arch,
        "distro": f"{distribution}-{os_release.get('VERSION_ID', '')}",
        **upstream,
    }
    version = owner.version
    if owner.kind == "rpm":  # RPM package URLs have the epoch in a separate qualifier.
        qualifiers["epoch"], _, version = version.rpartition(":")
    return make_component(
        owner.kind,
        f"{distribution}/{owner.name}",
        version,
        detected_by=detected_by,
        qualifiers=qualifiers,
        development=development,
    )
