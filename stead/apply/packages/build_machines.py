"""The machines that build a fleet's packages, store them in a depot, and hold copies of them.

A build runs on the file's `builder`, or else on this machine if it can build for the target, or
else on one of the fleet's SSH hosts. Hosts keep the archives that they have installed, from which a
depot that has lost a release is filled again.

An `Agent` is a process that works for the command, here or over SSH. A *target* is a platform such
as `x86_64-linux`.
"""

from __future__ import annotations

import os
from collections.abc import Callable, Collection, Mapping, Sequence
from contextlib import ExitStack, closing
from typing import NamedTuple, Protocol, runtime_checkable

from msgspec import Struct, field

from depot.address import parse_server
from stead.files.fleet_file import FleetFile
from stead.hosts.connection import Agent
from stead.hosts.host import HostConnection
from stead.hosts.login import Login
from stead.hosts.replies import Artifact
from stead.hosts.ssh import Ssh
from steadlib.errors import SteadError, UsageError


class Archives(NamedTuple):
    """The archives of a release and of its dependencies, which come first, on one machine."""

    agent: Agent
    artifacts: Sequence[Artifact]


class OwnDepot(Protocol):
    """A depot that Stead runs for the fleet. `authority` is the certificate of its CA, if any."""

    url: str
    authority: str

    def store(
        self, archives: Archives, keys: Sequence[str], hosts: Collection[str], channel: str = ""
    ) -> None:
        """Verify archives with the public signing `keys`, and make them available to `hosts`.

        The release also joins `channel`, if that has no release of its package.
        """

    def delete(self, releases: Sequence[str]) -> None: ...


@runtime_checkable
class HostStore(OwnDepot, Protocol):
    """An `OwnDepot` that consists of the hosts' own packages, and has no server to ask."""

    def list_missing(self, hosts_by_release: Mapping[str, Collection[str]]) -> list[str]:
        """Return the releases that one of their hosts lacks."""

    def find_installation(self, release: str) -> HostConnection | None:
        """Return a host that has installed a release, whether or not it has the archive."""

    def install_from_depot(self, release: str, keys: Sequence[str], hosts: Collection[str]) -> bool:
        """Install a release from the depot at `url`, if there is one, and return the success."""


class HostAccess(Protocol):
    """The fleet's SSH hosts. `preferred` names those to try first, such as `root@web1`."""

    def find_copy(self, release: str, preferred: Sequence[str]) -> Archives | None: ...
    def log_in_to_any(self, preferred: Sequence[str]) -> Ssh: ...


class BuildMachines(Struct, kw_only=True):
    """The machines of one fleet. `build_environ` has the variables of a build on this machine."""

    fleet: FleetFile
    cleanup: ExitStack
    assume_yes: bool = False
    own_depot: OwnDepot | None = None
    hosts: HostAccess | None = None
    build_environ: Mapping[str, str] = {}
    before_build: Callable[[], None] = lambda: None
    builders: dict[str, Agent] = field(default_factory=dict)  # By target.
    failed_refreshes: dict[str, SteadError] = field(default_factory=dict)  # By service.

    @property
    def depot_url(self) -> str:
        return self.own_depot.url if self.own_depot else self.fleet.depot_url

    @property
    def depot_authority(self) -> str:
        return self.own_depot.authority if self.own_depot else ""

    def find_copy(self, release: str, preferred: Sequence[str]) -> Archives | None:
        return self.hosts.find_copy(release, preferred) if self.hosts else None

    def open_builder(self, target: str, hosts: Sequence[str]) -> Agent:
        """Return the agent that builds for a target. `hosts` are the file's hosts that have it."""
        self.before_build()
        if target not in self.builders:
            ssh = self._log_in_to_builder(target.partition("-")[0], hosts)
            agent = Agent(ssh, as_root=False, environ=self.build_environ)
            self.builders[target] = self.cleanup.enter_context(closing(agent))
        return self.builders[target]

    def _log_in_to_builder(self, architecture: str, hosts: Sequence[str]) -> Ssh | None:
        """Return the SSH connection to the build machine, or None to build on this one."""
        from stead.hosts import build, install  # Most commands build nothing.

        if self.fleet.builder:
            return install.prepare_builder(
                Login.parse(self.fleet.builder), self.cleanup, yes=self.assume_yes
            )
        if build.can_build_locally(architecture):
            return None
        if self.hosts is None:
            raise UsageError(
                "this machine",
                f"cannot build packages for Linux on {architecture}",
                next='name one that can, as in builder = "USER@HOST" in [fleet]',
            )
        return self.hosts.log_in_to_any(hosts)

    def check_upload(self) -> None:
        """Raise UsageError if a build could not be uploaded."""
        url, own_url = self.fleet.depot_url, os.environ.get("STEAD_DEPOT_URL", "")
        if self.own_depot is not None:
            return
        if not url:
            raise UsageError(
                self.fleet.source,
                "has services with a plan, but no depot for their packages",
                next="set depot in [fleet], or list the hosts as USER@HOST so that Stead runs one",
            )
        # Any repository can contain a fleet file, so the file alone never directs a token.
        if not own_url or parse_server(own_url) != parse_server(url):
            raise UsageError(
                f"the depot {url}",
                f"is named only by {self.fleet.source}, so it does not get your token",
                next=f"set STEAD_DEPOT_URL={url} and STEAD_TOKEN, and apply the file again",
            )
