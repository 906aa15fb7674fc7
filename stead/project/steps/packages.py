"""Distribute packages from the builder or from other hosts, and remove old packages.

The builder is the machine that builds the packages, and an artifact is a package's archive. If the
project has a depot, hosts install from it. Otherwise, the first few hosts, the archive holders,
keep the archives for hosts that join later.
"""

from __future__ import annotations

import os
from collections.abc import Mapping, Sequence
from functools import partial
from pathlib import PurePosixPath
from typing import Final

from stead.hosts.build import Builder
from stead.hosts.connection import Agent
from stead.hosts.host import map_concurrently
from stead.hosts.operations import (
    ImportKey,
    InstallRelease,
    ListArtifacts,
    MarkSent,
    Prune,
    ReadFile,
)
from stead.hosts.package_delivery import HOLDER_COUNT, deliver, describe_releases
from stead.hosts.replies import Artifact
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.replies import Inventory
from stead.project.hosts import Host, Hosts
from steadlib.cli.console import warn
from steadlib.cli.live_line import show_still_running
from steadlib.errors import NotFoundError
from supervisor.model.storage.project_paths import PACKAGES_DIR

# The number of signing keys to keep in addition to those of retained packages. A removed key is
# imported again the next time it is used.
KEYS_KEPT: Final = 20
HOST_KEYS_DIR: Final = "/hab/cache/keys"


def list_archive_holders(hosts: Hosts) -> list[Host]:
    return [] if hosts.project.depot_url else hosts.configured[:HOLDER_COUNT]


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
    if hosts.project.depot_url:
        map_concurrently(
            targets, lambda host: install_missing(hosts, host, artifacts, inventories[host])
        )
        return
    advice = f"{hosts.project.format_command('up')} --builder HOST"
    deliver(source, artifacts, inventories, list_archive_holders(hosts), advice)


def install_missing(
    hosts: Hosts, host: Host, artifacts: Sequence[Artifact], inventory: Inventory
) -> None:
    """Install from the project's depot the archives that a host lacks."""
    if missing := [item for item in artifacts if item.ident not in inventory.installed]:
        host.call(MarkSent([PurePosixPath(item.path).name for item in missing]))
        host.say(f"installing {describe_releases([item.ident for item in missing])} from the depot")
        # The release comes last, after its dependencies, which the depot supplies automatically.
        install_from_depot(hosts, missing[-1].ident, host)


def prune(hosts: Hosts) -> None:
    map_concurrently(
        hosts.configured,
        lambda host: host.call(
            Prune(origin=hosts.project.name, holds=host in list_archive_holders(hosts))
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
