"""Give a simulated fleet a private network, whose links always work. The lab has real ones."""

import json
from contextlib import contextmanager
from functools import partial
from unittest.mock import patch

from msgspec.structs import replace

from stead.apply import main_flow
from stead.apply.target import Target
from stead.hosts import network_rules
from stead.hosts.ring import encode_config
from stead.plan import isolation_defaults, plan_steps
from stead.plan.leaving_hosts import list_lost_hosts
from stead.plan.network_plan import get_network, list_default_groups, read_config
from steadlib.files import write_atomic
from supervisor.features.expulsion.messages import ExpelMember
from supervisor.features.private_network import routes
from supervisor.features.private_network.rules import STATUS_FILE, TunnelStatus
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.messages.config import ApplyConfig
from supervisor.model.private_network import FLEET_NETWORK, NETWORK_GROUP, NETWORK_SERVICE
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.service import DEFAULTS

PACKAGE = f"t/{NETWORK_SERVICE}"
REPLICATION_S = 3.0


def get_tunnel_address(host):
    """Return the address that a host has in the private network, or ""."""
    return host.internals.census.network.addresses.get(host.internals.sys.member_id, "")


def list_tunnel_members(host):
    """Return the host and the service of each member that a host reaches in the tunnel."""
    census = host.internals.census
    return {
        (member.sys.hostname, member.group.service)
        for group in census.groups
        for member in census.members(group)
        if member.advertised_ip
    }


class SimulatedLogins:
    """What SshLogins does for the private network, and for hosts that are lost."""

    def __init__(self, fleet, ring):
        self._fleet, self._ring = fleet, ring

    def record_hosts(self):
        """Do nothing, because simulated hosts have no SSH entries."""

    def release_hosts(self):
        """Do nothing, because simulated hosts have no locks."""

    def lock_hosts_again(self):
        return False

    def list_unlinked_hosts(self, state):
        return []

    def run(self, step):
        if isinstance(step, plan_steps.LinkHosts):
            self.link(step.network.joining | step.network.broken)
        elif isinstance(step, plan_steps.UnlinkHosts):
            self._unlink(step.network.leaving | step.network.idle)
        elif isinstance(step, plan_steps.ExpelHosts):
            self._expel_lost_hosts(step.member_ids)

    def _expel_lost_hosts(self, planned_ids):
        state = self._ring.fetch_state()
        for member_id in sorted(planned_ids & set(list_lost_hosts(state.fleet.declaration, state))):
            self._ring.send(ExpelMember(member=member_id, keeps_tokens=True))

    def link(self, member_ids, groups=()):
        """Make the hosts users. Only Stead 0.5.0 has listed `groups`."""
        links = {host.internals.sys.member_id: {"state": "up"} for host in self._fleet.hosts}
        for host in self._find_hosts(member_ids):
            path = host.root.service(NETWORK_SERVICE) / STATUS_FILE
            path.parent.mkdir(parents=True, exist_ok=True)
            write_atomic(path, json.dumps({"public_key": host.name, "links": links}).encode())
            run(host, "svc", "load", PACKAGE, "--force")
        old = read_config(self._ring.fetch_state())
        network = get_network(old, FLEET_FILE)
        statuses = {member_id: TunnelStatus(member_id) for member_id in member_ids}
        new = network_rules.with_peers(old, FLEET_NETWORK, statuses)
        users, groups = {*network.users, *member_ids}, groups or list_default_groups(network)
        self._write(old, network_rules.with_users(new, FLEET_NETWORK, users, groups))

    def _unlink(self, member_ids):
        old = read_config(self._ring.fetch_state())
        self._write(old, network_rules.without_peers(old, FLEET_NETWORK, member_ids))
        for host in self._find_hosts(member_ids):
            if NETWORK_SERVICE in host.internals.services:
                run(host, "svc", "unload", NETWORK_SERVICE)

    def _find_hosts(self, member_ids):
        return [host for host in self._fleet.hosts if host.internals.sys.member_id in member_ids]

    def _write(self, old, new):
        if new != old:
            changes, removed = network_rules.diff_configs(old, new)
            body = encode_config(NETWORK_GROUP, changes)
            self._ring.send(ApplyConfig(group=NETWORK_GROUP, body=body, unset=removed, wait_s=0))
            self._fleet.wait(REPLICATION_S)


def build_target(fleet, *, ring, setup, machines):
    running = (host for host in fleet.hosts if host.is_powered)
    member_ids = {host.name: host.internals.sys.member_id for host in running}
    setup = replace(setup, member_ids=member_ids)
    return Target(ring=ring, setup=setup, machines=machines, logins=SimulatedLogins(fleet, ring))


@contextmanager
def linking_hosts(fleet):
    """Let `stead apply` set up a private network, although it has no SSH logins."""
    fleet.publish(f"{PACKAGE}/1", {"default.toml": DEFAULTS.replace("8080", "9639")})
    with (
        patch.object(main_flow, "Target", partial(build_target, fleet)),
        patch.object(isolation_defaults, "_require_logins"),
        patch.object(routes, "add_guard_route"),
        patch.object(routes, "remove_private_network"),
    ):
        yield
