"""Give a fleet's SSH hosts the reverse proxy, the tunnel and `nft`, and upgrade the first two.

These programs come with Stead, not from a depot. The *tunnel* links the hosts in a private network.

A *survey* is what a script has found on a host, which is named by its *entry* in [hosts].
Releases are timestamps, so they compare as strings.
"""

from __future__ import annotations

import time
from collections.abc import Callable, Iterable, Mapping
from typing import Final

from stead.bundle.parts import PROXY, TITLES
from stead.hosts import nftables, tunnels
from stead.hosts.bundles.programs import Programs, choose_source
from stead.hosts.bundles.sources import Sources
from stead.hosts.host import HostConnection
from stead.hosts.program_services import TUNNEL_PACKAGE, build_load, find_newest
from stead.hosts.ssh import Ssh
from stead.plan.ring_state import RingState
from stead.targets.ssh.bundled_program_rules import (
    Needs,
    ProgramGroup,
    choose_needs,
    list_outdated_hosts,
)
from stead.targets.ssh.connections import Connections
from stead.targets.ssh.setup_rules import HostSurvey
from steadlib.cli.console import say
from steadlib.errors import SteadError, UnavailableError
from steadlib.polling import poll_until
from supervisor.model.messages.deploy import StartRollout
from supervisor.model.messages.service import LoadOptions
from supervisor.model.private_network import NETWORK_SERVICE

# The hosts switch one at a time, each with a health-check period.
UPGRADE_TIMEOUT_S: Final = 600.0


def replace_tunnel(host: HostConnection) -> None:
    """Run the newest release, and give the links that worked the time to come up again."""
    links = tunnels.read_status(host).links
    peers = [peer for peer, link in links.items() if link.state == "up"]
    host.send(build_load(TUNNEL_PACKAGE, LoadOptions()))
    for _ in poll_until(time.monotonic() + tunnels.TEST_TIMEOUT_S, tunnels.POLL_S):
        if tunnels.reaches_peers(host, peers):
            return
    raise UnavailableError(
        host.shown_name,
        "has lost a link with the new release, so the remaining hosts keep theirs",
        next=f"stead --on {host.shown_name} svc logs {NETWORK_SERVICE}",
    )


class HostPrograms:
    """The programs of the SSH hosts during one `stead apply`. The setup keeps `surveys` current."""

    def __init__(
        self, connections: Connections, surveys: Mapping[str, HostSurvey], sources: Sources
    ) -> None:
        self.needs = Needs()
        self.failed_upgrades: list[SteadError] = []
        self._connections, self._surveys, self._sources = connections, surveys, sources
        self._state: RingState | None = None
        self._programs = Programs({}, sources, ())
        self._firewall_faults: dict[str, nftables.Fault | None] = {}

    def choose(self, state: RingState | None, *, is_new_ring: bool = False) -> None:
        """Decide which programs the hosts need. `state` is None if the ring cannot be asked."""
        self._state = state
        self.needs = choose_needs(self._connections.fleet, state, is_new_ring=is_new_ring)

    def describe(self, entry: str, stead_release: str) -> list[str]:
        """Return the steps of a host that is going to have this release of Stead."""
        survey, steps = self._surveys[entry], []
        for name in self.needs.programs:
            installed, newer = survey.system.program_releases.get(name, ""), ""
            if not installed:
                steps.append(f"install {TITLES[name]}")
                continue
            if installed < stead_release:
                # The program is older than Stead, so a newer release of it may be available.
                architecture = survey.system.cpu_architecture
                newer, _ = choose_source(self._sources, architecture, installed, stead_release)
            groups = [group for group in self.needs.groups if group.program == name]
            if newer or any(entry in self._list_outdated(group, installed) for group in groups):
                steps.append(f"upgrade {TITLES[name]} to release {newer or installed}")
        if entry in self.needs.firewall_hosts and not survey.has_nft:
            steps.append(nftables.INSTALL_STEP)
        return steps

    def prepare(self) -> Programs:
        """Return the programs to compile while Stead is being installed."""
        connections = self._connections
        surveys = {
            connections.log_in(entry): self._surveys[entry].system for entry in connections.usable
        }
        self._programs = Programs(surveys, self._sources, self.needs.programs)
        return self._programs

    def install(self) -> bool:
        """Install what the hosts lack, and return whether their surveys are now outdated.

        Raise ConflictError if a host cannot close the ports of its isolated services.
        """
        connections = self._connections
        entries = {connections.log_in(entry): entry for entry in connections.usable}

        def run_each(sessions: Iterable[Ssh], work: Callable[[Ssh], None]) -> None:
            usable = [entries[ssh] for ssh in sessions if ssh in entries]
            connections.try_each(lambda entry: work(connections.log_in(entry)), usable)

        self._require_firewalls()
        return self._programs.install(self.needs.programs, run_each)

    def upgrade_services(self) -> None:
        """Switch to the newest installed releases. A failure fails the command only at its end."""
        for group in self.needs.groups:
            try:
                if group.program == PROXY:
                    self._upgrade_proxy(group)
                else:
                    self._upgrade_tunnels(group)
            except SteadError as error:
                cause = f"is not upgraded: {error}"
                failure = UnavailableError(TITLES[group.program], cause, next=error.next)
                self.failed_upgrades.append(failure)

    def _require_firewalls(self) -> None:
        """Stop the whole command, because a host that is left out still follows the revision."""
        fleet = self._connections.fleet
        self._connections.try_each(self._prepare_firewall)
        for entry in fleet.ssh_hosts:
            if fault := self._firewall_faults.get(entry):
                tables = self.needs.isolating_tables[entry]
                names = " and ".join(f"[{table}]" for table in tables)
                opt_out = f"isolate = false in {names}"
                raise fault.build_refusal(f"the fleet {fleet.name}", opt_out, tables=tables)

    def _prepare_firewall(self, entry: str) -> None:
        if entry not in self.needs.firewall_hosts or entry in self._firewall_faults:
            return
        ssh, is_missing = self._connections.log_in(entry), not self._surveys[entry].has_nft
        if is_missing:
            say(f"{ssh.shown_name}: installing nftables")
        self._firewall_faults[entry] = nftables.prepare(ssh, is_missing=is_missing)

    def _list_outdated(self, group: ProgramGroup, release: str) -> list[str]:
        """Return the hosts of a group, unless all of them run this release or a newer one."""
        return list_outdated_hosts(group, self._state, release) if self._state else []

    def _find_newest(self, program: str, entry: str) -> str | None:
        return find_newest(f"stead/{program}", self._surveys[entry].system.program_idents)

    def _upgrade_proxy(self, group: ProgramGroup) -> None:
        """Start a rollout, because it also decides the release with which new hosts start."""
        connections, state = self._connections, self._state
        if state is None or not set(group.hosts).issubset(connections.usable):
            return  # The rollout would wait for a host that lacks the release.
        idents = {self._find_newest(PROXY, entry) for entry in group.hosts}
        # A rollout has one release, so all hosts must have installed the same one.
        if len(idents) != 1 or (ident := idents.pop()) is None:
            return
        if outdated := self._list_outdated(group, ident.rpartition("/")[2]):
            say(f"upgrading {TITLES[PROXY]}")
            # A lost host delays the rollout until the revision that removes it is published.
            can_finish = all(map(state.is_reachable, state.get_group(group.name).members))
            wait_s = UPGRADE_TIMEOUT_S if can_finish else 0
            request = StartRollout(group=group.name, release=ident, wait_s=wait_s)
            connections.open_member(outdated[0]).send(request)

    def _upgrade_tunnels(self, group: ProgramGroup) -> None:
        for entry in filter(self._connections.usable.__contains__, group.hosts):
            host = self._connections.open_member(entry)
            if not tunnels.runs_tunnel(host):
                continue
            if self._find_newest(group.program, entry) != host.services[NETWORK_SERVICE].release:
                host.say(f"upgrading {TITLES[group.program]}")
                replace_tunnel(host)
