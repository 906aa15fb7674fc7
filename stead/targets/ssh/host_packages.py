"""Keep a project's packages on its own hosts, which spares a small host the memory of a depot.

A release is installed before the revision, on the hosts of its service and on the *contact*, which
validates the plan with it. The first hosts keep the archives for those that join later, unless
the project names a depot: then that keeps them, and the hosts install from it.
"""

from __future__ import annotations

import os
from collections.abc import Collection, Mapping, Sequence
from pathlib import PurePosixPath

from hart.keys.format import parse_key
from stead.apply.packages.build_machines import Archives
from stead.environments import format_project_command
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import GetHeldPackages, ImportKey, InstallRelease, MarkSent, Prune
from stead.hosts.package_delivery import HOLDER_COUNT, deliver, describe_releases
from stead.hosts.replies import HeldPackages
from stead.targets.ssh.connections import Connections
from steadlib.cli.live_line import show_still_running
from steadlib.errors import NotFoundError


def _trust(host: HostConnection, inventory: HeldPackages, keys: Sequence[str]) -> None:
    for text in keys:
        if f"{parse_key(text).key}.pub" not in inventory.keys:
            host.call(ImportKey(text.encode()))


class HostPackages:
    """The `OwnDepot` of a project. A host is named by its entry, such as `root@web1`."""

    authority = ""

    def __init__(self, connections: Connections, url: str = "") -> None:
        """`url` is that of the depot to which the builder uploads, if the project has one."""
        self._connections, self.url = connections, url

    def _list_holders(self) -> list[str]:
        return [] if self.url else self._connections.usable[:HOLDER_COUNT]

    def _list_receivers(self, entries: Collection[str]) -> list[str]:
        wanted = {*entries, self._connections.contact}
        return [entry for entry in self._connections.usable if entry in wanted]

    def _fetch_inventories(self, entries: Sequence[str]) -> dict[str, HeldPackages]:
        def fetch(entry: str) -> HeldPackages:
            return self._connections.open_member(entry).call(GetHeldPackages())

        return dict(zip(entries, map_concurrently(entries, fetch), strict=True))

    def list_missing(self, hosts_by_release: Mapping[str, Collection[str]]) -> list[str]:
        inventories = self._fetch_inventories(self._connections.usable)

        def has_archive(entry: str, release: str) -> bool:
            prefix = f"{release.replace('/', '-')}-"
            return any(name.startswith(prefix) for name in inventories[entry].packages)

        def lacks(entry: str, release: str) -> bool:
            if release not in inventories[entry].installed:
                return True
            can_get_archive = any(has_archive(other, release) for other in inventories)
            is_holder = entry in self._list_holders()
            return is_holder and can_get_archive and not has_archive(entry, release)

        return [
            release
            for release, entries in hosts_by_release.items()
            if any(lacks(entry, release) for entry in self._list_receivers(entries))
        ]

    def find_installation(self, release: str) -> HostConnection | None:
        inventories = self._fetch_inventories(self._connections.usable)
        entries = (entry for entry, item in inventories.items() if release in item.installed)
        return next(map(self._connections.open_member, entries), None)

    def install_from_depot(self, release: str, keys: Sequence[str], hosts: Collection[str]) -> bool:
        if not self.url:
            return False
        request = InstallRelease(release, self.url, os.environ.get("STEAD_TOKEN", ""))
        inventories = self._fetch_inventories(self._list_receivers(hosts))

        def install(entry: str) -> None:
            host = self._connections.open_member(entry)
            _trust(host, inventories[entry], keys)
            host.say(f"installing {describe_releases([release])} from the depot")
            host.call(request)

        lacking = [entry for entry, item in inventories.items() if release not in item.installed]
        try:
            map_concurrently(lacking, install)
        except NotFoundError:
            return False
        return True

    @show_still_running("the transfer of the packages")
    def store(
        self, archives: Archives, keys: Sequence[str], hosts: Collection[str], channel: str = ""
    ) -> None:
        connections = self._connections
        if self.url:
            marks = MarkSent([PurePosixPath(item.path).name for item in archives.artifacts])
            receivers = map(connections.open_member, self._list_receivers(hosts))
            map_concurrently(receivers, lambda host: host.call(marks))
            if self.install_from_depot(archives.artifacts[-1].ident, keys, hosts):
                return
        by_entry = self._fetch_inventories(self._list_receivers(hosts))
        inventories = {connections.open_member(entry): item for entry, item in by_entry.items()}
        signers = {artifact.key for artifact in archives.artifacts}
        texts = [text for text in keys if str(parse_key(text).key) in signers]
        map_concurrently(inventories, lambda host: _trust(host, inventories[host], texts))
        holders = [connections.open_member(key) for key in by_entry if key in self._list_holders()]
        advice = format_project_command("up --builder HOST", connections.fleet.environment)
        deliver(archives.agent, archives.artifacts, inventories, holders, advice)

    def delete(self, releases: Sequence[str]) -> None:
        """Remove the releases that no owner has recorded. Two environments can share a release."""
        connections = self._connections
        state = connections.read_fleet(connections.contact)
        declarations = (state.declaration, *state.other_declarations)
        kept = sorted({build.release for item in declarations for build in item.builds})

        def prune(entry: str) -> None:
            holds = entry in self._list_holders()
            connections.open_member(entry).call(Prune(connections.fleet.origin, holds, kept))

        map_concurrently(connections.usable, prune)
