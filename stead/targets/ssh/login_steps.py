"""Carry out the steps of a plan that need root logins to a fleet's SSH hosts.

A host's *entry* is its line in [hosts], such as `root@web1`. To *link* hosts is to connect them
with the private network's tunnels. `store_ring_key` saves the key for new AWS instances.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import assert_never

from stead.plan import plan_steps
from stead.plan.ring_state import RingState
from stead.targets.cloud import RingKeyCopy
from stead.targets.ssh import earlier_hosts, expulsion
from stead.targets.ssh.private_network import SshNetwork
from stead.targets.ssh.setup import Setup


class SshLogins:
    """The `HostLogins` of one apply. `member_ids` has the usable hosts, by their entries."""

    def __init__(
        self, setup: Setup, member_ids: Mapping[str, str], store_ring_key: RingKeyCopy | None
    ) -> None:
        self._store_ring_key = store_ring_key
        self._connections, self._network = setup.connections, SshNetwork(setup, member_ids)

    def list_unlinked_hosts(self, state: RingState) -> list[str]:
        return self._network.list_unlinked_hosts(state)

    def record_hosts(self) -> None:
        fleet = self._connections.fleet
        earlier_hosts.record_hosts(fleet, fleet.ssh_hosts)

    def release_hosts(self) -> None:
        self._connections.release_hosts()

    def lock_hosts_again(self) -> bool:
        return self._connections.lock_hosts_again()

    def run(self, step: plan_steps.LoginStep) -> None:
        self.lock_hosts_again()
        match step:
            case plan_steps.LinkHosts():
                self._network.link(step.network)
            case plan_steps.UnlinkHosts():
                self._network.unlink(step.network)
            case plan_steps.ReportBrokenLink():
                self._network.report_broken_link()
            case plan_steps.CopyRingKeyToCloud():
                expulsion.update_key_copy(self._connections, self._store_ring_key)
            case plan_steps.ExpelHosts():
                expulsion.expel_idle_hosts(self._connections, step, self._store_ring_key)
            case _:
                assert_never(step)
