"""Move packages between a fleet's SSH hosts, its builder and the depot that Stead runs for it.

A host is named by its *entry* in [hosts], and is reached through the *agent* that the command
starts on it. The hosts' copies fill a depot that has lost a release, so a host that has just left
the file is searched too, after all others.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import product
from pathlib import PurePosixPath
from typing import Final

from hart.evidence.bundle import SUFFIX as ATTESTATIONS_SUFFIX
from stead.apply.packages.build_machines import Archives
from stead.hosts.fleet_operations import (
    INCOMING_DIR,
    AddOriginKeys,
    DeleteReleases,
    DepotAddress,
    PublishPackages,
)
from stead.hosts.operations import ListArtifacts
from stead.hosts.ssh import Ssh
from stead.hosts.transfer import copy_file
from stead.targets.ssh.connections import Connections
from steadlib.cli.live_line import show_still_running
from steadlib.errors import NotFoundError, SteadError, StorageError
from supervisor.fleet.planning_messages import CheckDepot
from supervisor.model.storage.project_paths import PACKAGES_DIR

ARTIFACTS_DIR: Final = "/hab/cache/artifacts"


class SshHosts:
    """The fleet's hosts as builders, and as holders of the packages that they have installed."""

    def __init__(self, connections: Connections) -> None:
        self._connections = connections

    def _order(self, preferred: Sequence[str]) -> list[str]:
        usable = self._connections.usable
        entries = [*(entry for entry in preferred if entry in usable), *usable]
        return list(dict.fromkeys([*entries, *self._connections.former_logins]))

    def find_copy(self, release: str, preferred: Sequence[str]) -> Archives | None:
        # A project keeps its archives in PACKAGES_DIR.
        for entry, directory in product(self._order(preferred), (ARTIFACTS_DIR, PACKAGES_DIR)):
            with suppress(SteadError):
                host = self._connections.open_member(entry)
                return Archives(host, host.call(ListArtifacts(release, directory)))
        return None

    def log_in_to_any(self, preferred: Sequence[str]) -> Ssh:
        return self._connections.log_in(self._order(preferred)[0])


class SshDepot:
    """The depot on one of the fleet's hosts. Uploads pass through that host's agent."""

    def __init__(self, connections: Connections, entry: str, address: DepotAddress) -> None:
        self._connections, self._entry = connections, entry
        self.url, self.authority = address.url, address.authority

    @show_still_running("the upload to the depot")
    def store(
        self, archives: Archives, keys: Sequence[str], hosts: Collection[str], channel: str = ""
    ) -> None:
        connections = self._connections
        host = connections.open_agent(self._entry)  # On AWS, the depot's host has no supervisor.
        *dependencies, release = archives.artifacts
        idents = [artifact.ident for artifact in dependencies]
        request = CheckDepot(url=self.url, authority=self.authority, releases=idents)
        missing = connections.open_contact().send(request)
        names = []
        for artifact in (*(item for item in dependencies if item.ident in missing), release):
            name = PurePosixPath(artifact.path).name
            target = f"{INCOMING_DIR}/{name}"
            copy_file(archives.agent, artifact.path, host, target)
            with suppress(NotFoundError, StorageError):  # Hosts keep no attestations.
                suffix = ATTESTATIONS_SUFFIX
                copy_file(archives.agent, artifact.path + suffix, host, target + suffix)
            names.append(name)
        host.call(PublishPackages(names, list(keys), channel))

    def delete(self, releases: Sequence[str]) -> None:
        self._connections.open_agent(self._entry).call(DeleteReleases(list(releases)))

    def add_keys(self, keys: Sequence[str]) -> None:
        self._connections.open_agent(self._entry).call(AddOriginKeys(list(keys)))
