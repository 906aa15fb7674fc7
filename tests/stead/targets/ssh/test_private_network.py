"""Linking a fleet's hosts changes no address, and unlinking them waits for the last client."""

from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hart.toml import dumps
from stead.hosts import tunnels
from stead.hosts.program_services import TUNNEL_PACKAGE
from stead.plan.network_plan import NetworkPlan
from stead.targets.ssh import private_network
from stead.targets.ssh.private_network import SshNetwork
from steadlib.errors import ServiceError, UnavailableError
from supervisor.features.private_network.rules import Link
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.private_network import FLEET_NETWORK, NETWORK_GROUP, NETWORK_SERVICE
from tests.support.projects.fake_ring import FakeRing

GROUP = "api.default"


@pytest.fixture
def ring(tmp_path, monkeypatch):
    for name in ("HANDSHAKE_TIMEOUT_S", "TEST_TIMEOUT_S"):
        monkeypatch.setattr(tunnels, name, 0)
    for name in ("RESTART_TIMEOUT_S", "QUIET_S"):
        monkeypatch.setattr(private_network, name, 0)
    return FakeRing(tmp_path)


def connect(ring):
    hosts = {host.label: host for host in ring.hosts}
    survey = Mock()
    survey.system.program_idents = [f"{TUNNEL_PACKAGE}/1/20260101000000"]
    setup = Mock(surveys=dict.fromkeys(hosts, survey))
    setup.fleet.directory, setup.fleet.owner = ring.directory, FLEET_FILE
    setup.fleet.addresses = {}
    connections = setup.connections
    connections.former_members, connections.open_member = {}, hosts.get
    connections.open_contact.return_value = ring.hosts[0]
    connections.read_state.return_value.list_reachable = lambda: list_ids(ring.hosts)
    connections.read_state.return_value.get_group = lambda name: Mock(
        config=dumps(ring.read_config(name))
    )
    return SshNetwork(setup, {label: host.member_id for label, host in hosts.items()})


def list_ids(hosts):
    return frozenset(host.member_id for host in hosts)


@pytest.mark.parametrize("has_users", [False, True])
def test_linking_keeps_the_groups_that_use_the_tunnel_and_adds_none(ring, has_users):
    first, second, _ = ring.hosts
    connect(ring).link(NetworkPlan(joining=list_ids(ring.hosts)))
    assert first.network.linked_hosts == list_ids(ring.hosts)
    assert first.resolve(GROUP, second) == second.ring_ip
    # This is how Stead 0.5.0 has stored a network, or has left one that it was turning off.
    stored = ring.configs[NETWORK_GROUP]
    stored[f"networks.{FLEET_NETWORK}.groups"] = [GROUP]
    stored[f"networks.{FLEET_NETWORK}.users"] = [first.member_id] if has_users else []

    connect(ring).link(NetworkPlan(joining=list_ids(ring.hosts)))

    assert (first.resolve(GROUP, second) != second.ring_ip) == has_users


def test_a_broken_link_holds_up_only_an_edit_that_sends_more_traffic_there(ring):
    connect(ring).link(NetworkPlan(joining=list_ids(ring.hosts)))
    ring.hosts[0].links = {host.member_id: Link(state="unreachable") for host in ring.hosts[1:]}
    with pytest.raises(UnavailableError):
        connect(ring).link(NetworkPlan(gains_traffic=True))

    hosts = connect(ring)
    hosts.link(NetworkPlan(broken=list_ids(ring.hosts[:1])))
    with pytest.raises(UnavailableError):
        hosts.report_broken_link()


def test_the_tunnels_stay_while_a_client_has_yet_to_restart(ring, monkeypatch):
    host, plan = ring.hosts[0], NetworkPlan(leaving=list_ids(ring.hosts))
    connect(ring).link(NetworkPlan(joining=plan.leaving))
    describe = host.describe_service
    with monkeypatch.context() as patch:
        patch.setattr(
            host, "describe_service", lambda name: replace(describe(name), awaits_restart=True)
        )
        with pytest.raises(ServiceError):
            connect(ring).unlink(plan)
    assert host.network.linked_hosts == plan.leaving

    connect(ring).unlink(plan)

    assert not any(NETWORK_SERVICE in host.loaded or host.network.range for host in ring.hosts)
