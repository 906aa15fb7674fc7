"""Keep a project's packages on its own hosts, which spares a small host the memory of a depot.

A release is installed before the revision, on the hosts of its service and on the *contact*, which
validates the plan with it. The first hosts keep the archives for those that join later.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence

from hart.keys.format import parse_key
from stead.apply.packages.build_machines import Archives
from stead.environments import format_project_command
from stead.hosts.host import HostConnection, map_concurrently
from stead.hosts.operations import GetHeldPackages, ImportKey, Prune
from stead.hosts.package_delivery import HOLDER_COUNT, deliver
from stead.hosts.replies import HeldPackages
from stead.targets.ssh.connections import Connections
from steadlib.cli.live_line import show_still_running


class HostPackages:
    """The `OwnDepot` of a project. A host is named by its entry, such as `root@web1`."""

    url = authority = ""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections

    def _list_holders(self) -> list[str]:
        return self._connections.usable[:HOLDER_COUNT]

    def _list_receivers(self, entries: Collection[str]) -> list[str]:
        wanted = {*entries, self._connections.contact}
        return [entry for entry in self._connections.usable if entry in wanted]

    def _fetch_inventories(self, entries: Sequence[str]) -> dict[str, HeldPackages]:
        def fetch(entry: str) -> HeldPackages:
            return self._connections.open_member(entry).call(GetHeldPackages())

        return dict(zip(entries, map_concurrently(entries, fetch), strict=True))

    def list_missing(self, hosts_by_release: Mapping[str, Collection[str]]) -> list[str]:
        inventories = self._fetch_inventories(self._connections.usable)
        return [
            release
            for release, entries in hosts_by_release.items()
            if any(
                release not in inventories[entry].installed
                for entry in self._list_receivers(entries)
            )
        ]

    @show_still_running("the transfer of the packages")
    def store(
        self, archives: Archives, keys: Sequence[str], hosts: Collection[str], channel: str = ""
    ) -> None:
        connections = self._connections
        by_entry = self._fetch_inventories(self._list_receivers(hosts))
        inventories = {connections.open_member(entry): item for entry, item in by_entry.items()}
        texts = {str(parse_key(text).key): text for text in keys}
        signers = texts.keys() & {artifact.key for artifact in archives.artifacts}

        def trust_signers(host: HostConnection) -> None:
            for name in sorted(signers):
                if f"{name}.pub" not in inventories[host].keys:
                    host.call(ImportKey(texts[name].encode()))

        map_concurrently(inventories, trust_signers)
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
