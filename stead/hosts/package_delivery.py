"""Copy a release from one machine to hosts, and install it there, without a depot.

A large archive is sent as a patch to each host that has a similar release. The *holders* also keep
the archives, from which a host that joins later gets them. Each host must trust the signing keys.
"""

from __future__ import annotations

import math
import tempfile
from collections.abc import Collection, Mapping, Sequence
from itertools import compress
from pathlib import Path, PurePosixPath
from typing import Final

from hart.ident import Ident
from stead.hosts.connection import Agent
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import (
    CopyFile,
    InstallFiles,
    MarkSent,
    ReadFile,
    ReadPatch,
    WriteFile,
    WritePatched,
)
from stead.hosts.replies import Artifact, HeldPackages
from stead.hosts.transfer import upload
from steadlib.errors import FormatError, TrustError, UsageError
from steadlib.limits import MIB
from supervisor.model.storage.project_paths import PACKAGES_DIR
lazy from hart.archive.patch import rank_bases

HOLDER_COUNT: Final = 3  # This many hosts of a project keep its archives.
PATCHED_SIZE_MIN: Final = 4 * MIB  # For a smaller archive, a patch saves no time.


def deliver[Host: HostConnection](
    source: Agent,
    artifacts: Sequence[Artifact],
    inventories: Mapping[Host, HeldPackages],
    holders: Collection[Host],
    builder_advice: str,
) -> None:
    """Install archives on the hosts that lack them. `builder_advice` fits a missing C library."""
    with tempfile.TemporaryDirectory(prefix="stead-") as temp_dir:
        files_by_host = dict[Host, dict[str, Path]]()
        delivered = set[tuple[Host, Path]]()
        for artifact in artifacts:
            file = Path(temp_dir, PurePosixPath(artifact.path).name)
            receivers = {
                host: inventory
                for host, inventory in inventories.items()
                if artifact.ident not in inventory.installed
                or (host in holders and file.name not in inventory.packages)
            }
            for host in receivers:
                files_by_host.setdefault(host, {})[artifact.ident] = file
            for host in [host for host in receivers if host.can_copy_from(source)]:
                host.call(MarkSent([file.name]))
                host.call(CopyFile(artifact.path, f"{PACKAGES_DIR}/{file.name}"))
                delivered.add((host, file))
                del receivers[host]
            for host in send_patch(source, artifact, receivers, file):
                delivered.add((host, file))
            if any((host, file) not in delivered for host in receivers):
                with file.open("wb") as sink:
                    source.call(ReadFile(artifact.path), sink=sink.write)

        def install(host: Host) -> None:
            files = files_by_host[host]
            unsent = [file for file in files.values() if (host, file) not in delivered]
            _install(host, files, unsent, builder_advice)

        map_concurrently(files_by_host, install)


def send_patch[Host: HostConnection](
    source: Agent, artifact: Artifact, inventories: Mapping[Host, HeldPackages], file: Path
) -> list[Host]:
    """Send an archive as a patch to the hosts with a similar release. Return those that have it."""
    if artifact.size < PATCHED_SIZE_MIN:
        return []
    installed = {ident for inventory in inventories.values() for ident in inventory.installed}
    ranked = rank_bases(
        Ident.parse(artifact.ident), map(Ident.parse, installed), of_any_origin=True
    )
    bases = list(map(str, ranked))
    patch = file.with_suffix(".patch")
    try:
        with patch.open("wb") as sink:
            base = source.call(ReadPatch(artifact.path, bases), sink=sink.write)
    except FormatError, TrustError:  # The old archive is damaged or in Habitat's format.
        return []
    size = patch.stat().st_size

    def send(host: Host) -> bool:
        if not (size and base in inventories[host].installed):
            return False
        host.say(f"sending the changes since {base.split('/', 1)[1]}, {math.ceil(size / 1000)} kB")
        host.call(MarkSent([file.name]))
        try:
            upload(host, WritePatched(f"{PACKAGES_DIR}/{file.name}", base), patch)
        except FormatError, TrustError:
            host.say("the changes do not reproduce the package, so it is sent in full")
            return False
        return True

    return list(compress(inventories, map_concurrently(inventories, send)))


def describe_releases(idents: Collection[str]) -> str:
    return " and ".join(ident.split("/", 1)[1] for ident in idents)  # This omits the origins.


def _install(
    host: HostConnection, files: Mapping[str, Path], unsent: Sequence[Path], builder_advice: str
) -> None:
    """Install archives, and first upload those that the host has not received yet."""
    host.call(MarkSent([file.name for file in files.values()]))
    names = describe_releases(files)
    megabytes = math.ceil(sum(file.stat().st_size for file in unsent) / 10**6)
    host.say(f"installing {names}, {megabytes} MB" if unsent else f"installing {names}")
    for file in unsent:
        upload(host, WriteFile(f"{PACKAGES_DIR}/{file.name}"), file)
    try:
        host.call(InstallFiles([f"{PACKAGES_DIR}/{file.name}" for file in files.values()]))
    except UsageError as error:
        if "needed" in error.data:  # The host lacks a C library that the package needs.
            error.next = (
                "build on a host that has the same OS and the application's build tools: "
                + builder_advice
            )
        raise
