"""Distribute packages from the builder or from other hosts, and remove old packages.

The builder is the machine that builds the packages, and an artifact is a package's archive. If the
project has a depot, hosts install from it. Otherwise, the first few hosts, the archive holders,
keep the archives for hosts that join later.
"""

from __future__ import annotations

import math
import os
import tempfile
from collections.abc import Collection, Mapping, Sequence
from functools import partial
from itertools import compress
from pathlib import Path, PurePosixPath
from typing import Final

from hart.ident import Ident
from stead.hosts.build import Builder
from stead.hosts.connection import Agent
from stead.hosts.host import map_concurrently
from stead.hosts.operations import (
    CopyFile,
    ImportKey,
    InstallFiles,
    InstallRelease,
    ListArtifacts,
    ReadFile,
    ReadPatch,
    WriteFile,
    WritePatched,
)
from stead.hosts.replies import Artifact
from stead.hosts.transfer import upload
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import Inventory
from stead.project.hosts import Host, Hosts
from steadlib.cli.console import warn
from steadlib.cli.live_line import show_still_running
from steadlib.errors import FormatError, NotFoundError, TrustError, UsageError
from steadlib.limits import MIB
from supervisor.model.storage.project_paths import PACKAGES_DIR

# The number of hosts that keep package archives for hosts that join later.
ARCHIVE_HOLDER_COUNT: Final = 3
# The number of signing keys to keep in addition to those of retained packages. A removed key is
# imported again the next time it is used.
KEYS_KEPT: Final = 20
PATCHED_SIZE_MIN: Final = 4 * MIB  # For a smaller archive, a patch saves no time.
HOST_KEYS_DIR: Final = "/hab/cache/keys"


def list_archive_holders(hosts: Hosts) -> list[Host]:
    return [] if hosts.project.depot_url else hosts.configured[:ARCHIVE_HOLDER_COUNT]


def fetch_inventories(targets: Sequence[Host]) -> dict[Host, Inventory]:
    inventories = map_concurrently(targets, lambda host: host.call(operations.GetInventory()))
    return dict(zip(targets, inventories, strict=True))


def copy_from_builder(
    hosts: Hosts, builder: Builder, release: str, targets: Sequence[Host]
) -> None:
    """Copy a release and the user's public signing key from the builder to hosts."""
    artifacts = builder.agent.call(ListArtifacts(ident=release, folder=builder.artifacts_dir))
    hosts.update_record(
        deployers={
            **hosts.project_record.deployers,
            **{artifact.key: hosts.user_name for artifact in artifacts},
        }
    )
    if hosts.project.depot_url:
        builder.upload([artifact.path for artifact in artifacts])
    copy_artifacts(hosts, builder.agent, builder.keys_dir, artifacts, targets)


def copy_from_hosts(hosts: Hosts, required_release: str) -> None:
    """Copy `required_release`, and every release that the project could roll back to, to all hosts.

    Raise NotFoundError if `required_release` is unavailable. Other missing releases only cause a
    warning.
    """
    inventories = fetch_inventories(hosts.connected)
    deployed_releases = [deployment.release for deployment in hosts.project_record.deployments]
    for release in dict.fromkeys([*deployed_releases, required_release]):
        try:
            distribute_release(hosts, release, inventories, hosts.configured)
        except NotFoundError as error:
            if release == required_release:
                raise NotFoundError(
                    release, f"cannot be copied: {error}", next=hosts.project.format_command("up")
                ) from error
            warn(f"new hosts cannot roll back to {release}: {error}")


def distribute_release(
    hosts: Hosts, release: str, inventories: Mapping[Host, Inventory], receivers: Sequence[Host]
) -> None:
    """Copy a release to the receivers that lack it, and its archive to the archive holders."""
    file_prefix = release.replace("/", "-")
    source_hosts = [
        host
        for host, inventory in inventories.items()
        if any(name.startswith(f"{file_prefix}-") for name in inventory.packages)
    ]
    targets = [host for host in receivers if release not in inventories[host].installed]
    targets += [
        host
        for host in list_archive_holders(hosts)
        if source_hosts and host in receivers and host not in (*source_hosts, *targets)
    ]
    if not targets:
        return
    if hosts.project.depot_url:
        for key in hosts.project_record.deployers:
            key_sources = [
                host for host in hosts.connected if f"{key}.pub" in inventories[host].keys
            ]
            if key_sources:
                copy_signing_key(key_sources[0], HOST_KEYS_DIR, key, targets)
        map_concurrently(targets, partial(install_from_depot, hosts, release))
    elif source_hosts:
        source = source_hosts[0]
        artifacts = source.call(ListArtifacts(ident=release, folder=PACKAGES_DIR))
        copy_artifacts(hosts, source, HOST_KEYS_DIR, artifacts, targets)
    else:
        raise NotFoundError("its package", "is not on any host")


def install_from_depot(hosts: Hosts, release: str, host: Host) -> None:
    host.call(InstallRelease(release, hosts.project.depot_url, os.environ.get("STEAD_TOKEN", "")))


def copy_signing_key(source: Agent, keys_dir: str, key: str, targets: Sequence[Host]) -> None:
    if targets:
        chunks: list[bytes] = []
        source.call(ReadFile(f"{keys_dir}/{key}.pub"), sink=chunks.append)
        map_concurrently(targets, lambda host: host.call(ImportKey(b"".join(chunks))))


@show_still_running("the transfer of the packages")
def copy_artifacts(
    hosts: Hosts,
    source: Agent,
    keys_dir: str,
    artifacts: Sequence[Artifact],
    targets: Sequence[Host],
) -> None:
    """Copy artifacts and their public signing keys from `source`, and install them on `targets`."""
    inventories = fetch_inventories(targets)
    for key in {row.key for row in artifacts}:
        copy_signing_key(
            source,
            keys_dir,
            key,
            [host for host in targets if f"{key}.pub" not in inventories[host].keys],
        )
    with tempfile.TemporaryDirectory(prefix="stead-") as temp_dir:
        files_by_host = dict[Host, dict[str, Path]]()
        delivered = set[tuple[Host, Path]]()
        for artifact in artifacts:
            file = Path(temp_dir, PurePosixPath(artifact.path).name)
            receivers = {
                host: inventory
                for host, inventory in inventories.items()
                if artifact.ident not in inventory.installed
                or (host in list_archive_holders(hosts) and file.name not in inventory.packages)
            }
            for host in receivers:
                files_by_host.setdefault(host, {})[artifact.ident] = file
            if hosts.project.depot_url:
                continue
            for host in [host for host in receivers if host.can_copy_from(source)]:
                host.call(operations.MarkSent([file.name]))
                host.call(CopyFile(artifact.path, f"{PACKAGES_DIR}/{file.name}"))
                delivered.add((host, file))
                del receivers[host]
            for host in send_patch(source, artifact, receivers, file):
                delivered.add((host, file))
            if any((host, file) not in delivered for host in receivers):
                with file.open("wb") as sink:
                    source.call(ReadFile(artifact.path), sink=sink.write)
        map_concurrently(
            files_by_host, lambda host: install(hosts, host, files_by_host[host], delivered)
        )


def send_patch(
    source: Agent, artifact: Artifact, inventories: Mapping[Host, Inventory], file: Path
) -> list[Host]:
    """Send an archive as a patch to the hosts with a similar release. Return those that have it."""
    if artifact.size < PATCHED_SIZE_MIN:
        return []
    installed = {ident for inventory in inventories.values() for ident in inventory.installed}
    from hart.archive.patch import rank_bases  # The archive modules are slow to import.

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
        host.call(operations.MarkSent([file.name]))
        try:
            upload(host, WritePatched(f"{PACKAGES_DIR}/{file.name}", base), patch)
        except FormatError, TrustError:
            host.say("the changes do not reproduce the package, so it is sent in full")
            return False
        return True

    return list(compress(inventories, map_concurrently(inventories, send)))


def install(
    hosts: Hosts, host: Host, files: Mapping[str, Path], delivered: Collection[tuple[Host, Path]]
) -> None:
    """Install archives, and first upload those that the host has not received yet."""
    host.call(operations.MarkSent([file.name for file in files.values()]))
    names = " and ".join(ident.split("/", 1)[1] for ident in files)  # Omit each ident's origin.
    if hosts.project.depot_url:
        host.say(f"installing {names} from the depot")
        # The release comes last, after its dependencies, which the depot supplies automatically.
        install_from_depot(hosts, list(files)[-1], host)
        return
    unsent = [file for file in files.values() if (host, file) not in delivered]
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
                f"{hosts.project.format_command('up')} --builder HOST"
            )
        raise


def prune(hosts: Hosts) -> None:
    map_concurrently(
        hosts.configured,
        lambda host: host.call(
            operations.Prune(origin=hosts.project.name, holds=host in list_archive_holders(hosts))
        ),
    )
    prune_signing_keys(hosts)


def prune_signing_keys(hosts: Hosts) -> None:
    """Remove old signing keys from the hosts, unless they signed a package that is still kept."""
    keys = [*hosts.project_record.deployers]  # `deployers` maps each signing key to its user.
    # Keys can accumulate because a CI job may generate a new one on every run.
    if len(keys) > KEYS_KEPT and list_archive_holders(hosts):
        used_keys = set(hosts.configured[0].call(operations.ListSigners()))
        unused_keys = [key for key in sorted(keys)[:-KEYS_KEPT] if key not in used_keys]
        map_concurrently(
            hosts.configured, lambda host: host.call(operations.ForgetKeys(unused_keys))
        )
        hosts.update_record(
            deployers={
                key: person
                for key, person in hosts.project_record.deployers.items()
                if key not in unused_keys
            }
        )
