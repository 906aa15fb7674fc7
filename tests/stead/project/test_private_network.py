"""Tests of enabling and disabling the private network (a WireGuard tunnel), with fake hosts.

`ring` is a fake cluster of three hosts, and `ring_ip` is a host's address outside the tunnel. An
application finds its database through DATABASE_URL or through a bind (service discovery).
"""

from __future__ import annotations

from pathlib import Path
from urllib.parse import urlsplit

import pytest
from msgspec.structs import replace

from stead.files.project_file import Project
from stead.hosts import tunnels
from stead.project import recovery
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Hosts
from stead.project.steps import backing_services, operators, private_network
from stead.project.steps.cutover import Cutover
from steadlib.errors import DeniedError, InputError, ServiceError, UnavailableError
from supervisor.features.private_network.rules import Link
from supervisor.model.lock.ssh_keys import compute_fingerprint
from supervisor.model.messages.lock import LockStatus, OperatorRow
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE
from supervisor.ring.lock.client import KEY_VARIABLE
from tests.support.projects.fake_ring import FakeHost, FakeRing
from tests.support.ring.operator_keys import write_key

TUNNEL_OFF = Project(name="shop", database="postgresql", isolate=False, private_network=False)
TUNNEL_ON = replace(TUNNEL_OFF, private_network=True)
POSTGRESQL = "shop-postgresql.default"
URL_KEY = backing_services.DATABASE_URL_KEY


@pytest.fixture
def ring(tmp_path: Path) -> FakeRing:
    return FakeRing(tmp_path)


def begin_command(ring: FakeRing, project: Project, configured: list[FakeHost]) -> Hosts:
    hosts = ring.connect(project, configured)
    ring.join(hosts)
    return hosts


def deploy(ring: FakeRing, project: Project, configured: list[FakeHost], *binds: str) -> Hosts:
    """Run the steps of `stead up` that concern the network and the databases."""
    hosts = begin_command(ring, project, configured)
    private_network.set_up(hosts, backing_services.list_application_hosts(hosts))
    hosts.data_host.loaded |= {f"shop-{kind}": f"shop/{kind}" for kind in binds}
    backing_services.start_backing_services(hosts, "shop/shop", Package(binds=list(binds)), set())
    if URL_KEY in ring.secrets:  # A rollout fails if any instance has lost its database.
        assert all(can_use_url(ring, host) for host in hosts.running)
    for host in configured:
        host.loaded["shop"] = "shop/shop"
        host.refresh_services()
    while hosts.leaving:
        host = hosts.leaving[0]
        host.loaded.clear()
        host.refresh_services()
        private_network.disconnect(hosts, hosts.data_host, [host.member_id])
        hosts.leaving.remove(host)
    ring.join(hosts)
    private_network.finish(hosts)
    return hosts


def list_clients(ring: FakeRing) -> set[str]:
    """Return the remote addresses from which PostgreSQL accepts connections."""
    clients = ring.read_config(POSTGRESQL)["clients"]
    return {client.removesuffix("/32") for client in clients} - {"127.0.0.1"}


def list_tunnel_addresses(*hosts: FakeHost) -> set[str]:
    return {host.network.addresses[host.member_id] for host in hosts}


def can_connect(ring: FakeRing, client: FakeHost, address: str) -> bool:
    """Return whether PostgreSQL, on the first host, accepts a client that connects to `address`."""
    server = ring.hosts[0]
    if address == "127.0.0.1":
        return client is server
    if address == server.ring_ip:
        return client.ring_ip in list_clients(ring)
    has_route = address == client.network.addresses.get(server.member_id)
    return has_route and list_tunnel_addresses(client) <= list_clients(ring)


def can_use_url(ring: FakeRing, client: FakeHost) -> bool:
    return can_connect(ring, client, urlsplit(ring.secrets[URL_KEY]).hostname or "")


def can_use_bind(ring: FakeRing, client: FakeHost) -> bool:
    return can_connect(ring, client, client.resolve(POSTGRESQL, ring.hosts[0]))


def lock_ring(ring: FakeRing, monkeypatch: pytest.MonkeyPatch, *groups: str) -> None:
    """Lock the ring, and use the key of an operator who may change only these groups."""
    rows = [
        OperatorRow(
            name=name,
            role="administer",
            groups=patterns,
            fingerprint=compute_fingerprint(write_key(ring.directory, name)),
        )
        for name, patterns in (("ann", ["*"]), ("ci", list(groups)))
    ]
    monkeypatch.setenv(KEY_VARIABLE, str(ring.directory / "ci"))
    ring.lock = LockStatus(
        locked=True,
        pinned=False,
        list_id="list",
        generation=1,
        operators=rows,
        open_groups=[],
        unconfirmed=[],
        unpermitted=[],
    )


@pytest.mark.parametrize(
    "after",
    [
        (TUNNEL_ON, 1),
        (TUNNEL_ON, 2),
        (TUNNEL_ON, 3),
        (TUNNEL_OFF, 1),
        (TUNNEL_OFF, 2),
        (TUNNEL_OFF, 3),
    ],
)
@pytest.mark.parametrize(
    "before", [(TUNNEL_ON, 1), (TUNNEL_ON, 2), (TUNNEL_ON, 3), (TUNNEL_OFF, 2)]
)
def test_operator_needs_network_permission_only_if_deployment_changes_network(
    ring: FakeRing,
    monkeypatch: pytest.MonkeyPatch,
    before: tuple[Project, int],
    after: tuple[Project, int],
) -> None:
    """`before` and `after` are the settings and the number of hosts of two deployments."""
    deploy(ring, before[0], ring.hosts[: before[1]])
    hosts = ring.connect(after[0], ring.hosts[: after[1]])
    # With the network permission, any deployment is allowed.
    lock_ring(ring, monkeypatch, "shop*", NETWORK_GROUP)
    operators.require_key(hosts, is_deployment=True)
    lock_ring(ring, monkeypatch, "shop*")
    # Without it, commands other than deployments are still allowed.
    operators.require_key(hosts)
    try:
        operators.require_key(hosts, is_deployment=True)
        is_denied = False
    except DeniedError:
        is_denied = True
    config = ring.read_config(NETWORK_GROUP)
    deploy(ring, after[0], ring.hosts[: after[1]])
    assert is_denied == (ring.read_config(NETWORK_GROUP) != config)


@pytest.mark.parametrize("remaining", [1, 2])
@pytest.mark.parametrize("before", [TUNNEL_ON, TUNNEL_OFF])
def test_a_host_with_a_broken_tunnel_can_be_removed(
    ring: FakeRing, before: Project, remaining: int
) -> None:
    deploy(ring, before, ring.hosts)
    ring.hosts[2].broken.add(NETWORK_SERVICE)
    hosts = deploy(ring, TUNNEL_ON, ring.hosts[:remaining])
    assert ring.hosts[2].network.range is None
    assert private_network.list_problems(hosts) == []


@pytest.mark.parametrize("is_move", [False, True])
@pytest.mark.parametrize("is_ready", [False, True])
@pytest.mark.parametrize(("before", "after"), [(TUNNEL_ON, TUNNEL_OFF), (TUNNEL_OFF, TUNNEL_ON)])
def test_rolled_back_restore_reverts_database_address(
    ring: FakeRing, before: Project, after: Project, is_ready: bool, is_move: bool
) -> None:
    first, second, third = ring.hosts
    deploy(ring, before, [first, second], "postgresql")
    address = second.resolve(POSTGRESQL, first)
    if not is_ready:
        first.broken.add("shop-postgresql")
    hosts = begin_command(ring, after, [third, second] if is_move else [first, second])
    with pytest.raises(ServiceError), recovery.set_up_network(hosts, Cutover(hosts, "restore")):
        raise ServiceError("shop", "does not start")
    assert second.resolve(POSTGRESQL, first) == address
    assert can_use_bind(ring, second)


def test_old_database_stays_reachable_while_restore_disables_tunnel(ring: FakeRing) -> None:
    """If the command is interrupted, the hosts roll back by themselves, without the tunnel."""
    first, second, third = ring.hosts
    deploy(ring, TUNNEL_ON, [first, second], "postgresql")
    hosts = begin_command(ring, TUNNEL_OFF, [third, second])
    private_network.set_up(hosts, hosts.configured)
    assert second.resolve(POSTGRESQL, first) == first.ring_ip
    assert can_use_bind(ring, second)


@pytest.mark.parametrize(
    "text", ["10.99.0.1/20", "10.99.0.0/33", "10.300.0.0/20", "10.99.0.0/255.255.0.0", "fd00::/64"]
)
def test_an_invalid_range_is_refused_and_affects_no_other_project(
    ring: FakeRing, text: str
) -> None:
    ring.configs[NETWORK_GROUP]["range"] = text
    deploy(ring, TUNNEL_OFF, ring.hosts)
    with pytest.raises(InputError):
        deploy(ring, TUNNEL_ON, ring.hosts)
    assert ring.read_config(NETWORK_GROUP) == {"range": text}
    assert not any(NETWORK_SERVICE in host.loaded for host in ring.hosts)


@pytest.mark.parametrize("text", ["10.99.0.0/20", "10.157.0.0/20"])
def test_a_chosen_range_survives_turning_the_network_off(ring: FakeRing, text: str) -> None:
    ring.configs[NETWORK_GROUP]["range"] = text
    for project in (TUNNEL_ON, TUNNEL_OFF, TUNNEL_ON):
        deploy(ring, project, ring.hosts)
    assert str(ring.hosts[0].network.range) == text


def test_a_project_gets_a_tunnel_with_its_second_host(ring: FakeRing) -> None:
    first, second, _ = ring.hosts
    deploy(ring, TUNNEL_ON, [first])
    assert NETWORK_SERVICE not in first.loaded
    hosts = deploy(ring, TUNNEL_ON, [first, second])
    assert {urlsplit(ring.secrets[URL_KEY]).hostname} == list_tunnel_addresses(first)
    assert list_clients(ring) == list_tunnel_addresses(first, second)
    assert private_network.list_problems(hosts) == []


def test_custom_database_url_keeps_working_as_hosts_change(ring: FakeRing) -> None:
    first, second, third = ring.hosts
    deploy(ring, TUNNEL_OFF, [first, second])
    ring.secrets[URL_KEY] = url = f"{ring.secrets[URL_KEY]}?pool=5"
    for configured in ([first, second], [first, second, third], [first, third]):
        hosts = deploy(ring, TUNNEL_ON, configured)
        assert ring.secrets[URL_KEY] == url
        assert all(can_use_url(ring, host) for host in configured)
        assert private_network.list_problems(hosts)  # The custom URL bypasses the tunnel.
    ring_ips = {first.ring_ip, third.ring_ip}
    assert list_clients(ring) == ring_ips | list_tunnel_addresses(first, third)

    # Once the custom URL is removed, the database is reachable only through the tunnel.
    del ring.configs[TUNNEL_ON.group][URL_KEY]
    assert private_network.list_problems(deploy(ring, TUNNEL_ON, [first, third])) == []
    assert list_clients(ring) == list_tunnel_addresses(first, third)


def test_tunnel_is_kept_while_custom_database_url_needs_it(
    ring: FakeRing, monkeypatch: pytest.MonkeyPatch
) -> None:
    first, second, third = ring.hosts
    deploy(ring, TUNNEL_ON, ring.hosts)
    ring.secrets[URL_KEY] = url = f"{ring.secrets[URL_KEY]}?pool=5"
    deploy(ring, TUNNEL_OFF, ring.hosts)
    lock_ring(ring, monkeypatch, "shop*")
    operators.require_key(ring.connect(TUNNEL_OFF, ring.hosts), is_deployment=True)

    del ring.record.hosts[third.id]  # The host is lost.
    deploy(ring, TUNNEL_OFF, [first, second])
    assert ring.secrets[URL_KEY] == url
    assert can_use_url(ring, second)
    assert third.member_id not in first.network.addresses


def test_custom_database_url_is_kept_when_second_host_is_added(ring: FakeRing) -> None:
    first, second, _ = ring.hosts
    deploy(ring, TUNNEL_ON, [first])
    ring.secrets[URL_KEY] = url = f"{ring.secrets[URL_KEY]}?pool=5"
    deploy(ring, TUNNEL_ON, [first, second])
    assert ring.secrets[URL_KEY] == url


def test_an_interrupted_change_of_the_database_url_is_completed(ring: FakeRing) -> None:
    recorded = deploy(ring, TUNNEL_OFF, ring.hosts).project_record.database
    hosts = begin_command(ring, TUNNEL_ON, ring.hosts)
    private_network.set_up(hosts, hosts.configured)
    backing_services.provide_database_url(hosts, hosts.data_host, set())
    hosts.update_record(database=recorded)  # The command exits while it waits for the rollout.
    assert private_network.list_problems(deploy(ring, TUNNEL_ON, ring.hosts)) == []
    assert list_clients(ring) == list_tunnel_addresses(*ring.hosts)


@pytest.mark.parametrize("count_before", [1, 2])
def test_bound_databases_move_into_the_tunnel_and_out_of_it(
    ring: FakeRing, count_before: int
) -> None:
    first, second, _ = ring.hosts
    kinds = ("postgresql", "mariadb", "redis")
    deploy(ring, replace(TUNNEL_OFF, database=""), ring.hosts[:count_before], *kinds)
    for project in (TUNNEL_ON, TUNNEL_OFF):
        deploy(ring, replace(project, database=""), [first, second], *kinds)
        addresses = {host.resolve(project.group, host) for host in (first, second)}
        assert addresses.isdisjoint({first.ring_ip, second.ring_ip}) == (project is TUNNEL_ON)
        assert list_clients(ring) == addresses
        # Generated plans connect over loopback if the server has the application's own address.
        servers = {h.resolve(f"shop-{k}.default", first) for h in (first, second) for k in kinds}
        assert servers == {first.resolve(project.group, first)}


def test_a_rebooted_host_has_recovered_when_it_reaches_all_other_hosts(ring: FakeRing) -> None:
    first, second, third = ring.hosts
    assert private_network.are_links_up(deploy(ring, TUNNEL_ON, [first]), first)
    hosts = deploy(ring, TUNNEL_ON, ring.hosts)
    assert private_network.are_links_up(hosts, first)
    # The tunnel lists a peer only after the host has learned its address from the ring.
    for links in ({}, {third.member_id: Link(state="unreachable")}):
        first.links = {second.member_id: Link(state="up"), **links}
        assert not private_network.are_links_up(hosts, first)


def test_a_deployment_fails_while_a_tunnel_in_use_is_broken(
    ring: FakeRing, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(tunnels, "HANDSHAKE_TIMEOUT_S", 0)
    monkeypatch.setattr(tunnels, "TEST_TIMEOUT_S", 0)
    first, second, _ = ring.hosts
    deploy(ring, TUNNEL_ON, [first, second])
    config = ring.read_config(NETWORK_GROUP)
    first.links = {second.member_id: Link(state="unreachable")}
    with pytest.raises(UnavailableError):
        deploy(ring, TUNNEL_ON, [first, second])
    assert ring.read_config(NETWORK_GROUP) == config
    # A link that works through a fallback address is sufficient.
    first.links = {second.member_id: Link("10.0.0.2", "up", preferred=second.ring_ip)}
    deploy(ring, TUNNEL_ON, [first, second])


def test_existing_endpoint_is_kept_until_user_configures_address(ring: FakeRing) -> None:
    first = ring.hosts[0]
    deploy(ring, TUNNEL_ON, ring.hosts)
    config, key = ring.configs[NETWORK_GROUP], f"hosts.{first.member_id}.endpoint"
    config[key] = "100.64.0.1"
    deploy(ring, TUNNEL_ON, ring.hosts)
    assert config[key] == "100.64.0.1"
    deploy(ring, replace(TUNNEL_ON, addresses={first.label: first.ring_ip}), ring.hosts)
    assert config[key] == ""


def test_postgresql_admits_new_ring_addresses_before_the_url_is_rolled_out(ring: FakeRing) -> None:
    deploy(ring, TUNNEL_OFF, ring.hosts)
    for number, host in enumerate(ring.hosts, start=1):
        host.ring_ip, host.ring_address = f"10.0.0.{number}", f"10.0.0.{number}:9638"
    hosts = begin_command(ring, TUNNEL_OFF, ring.hosts)
    backing_services.provide_database_url(hosts, hosts.data_host, set())
    assert all(can_use_url(ring, host) for host in ring.hosts)


@pytest.mark.parametrize(("peer", "force"), [(0, True), (1, False)])
def test_tolerated_broken_link_fails_final_check(
    ring: FakeRing, monkeypatch: pytest.MonkeyPatch, peer: int, force: bool
) -> None:
    """A broken link to the data host (peer 0) is tolerated only with `force`, unlike other
    links.
    """
    monkeypatch.setattr(tunnels, "HANDSHAKE_TIMEOUT_S", 0)
    monkeypatch.setattr(tunnels, "TEST_TIMEOUT_S", 0)
    hosts, third = deploy(ring, TUNNEL_ON, ring.hosts), ring.hosts[2]
    third.links = third.probe() | {ring.hosts[peer].member_id: Link(state="unreachable")}
    private_network.set_up(hosts, hosts.configured, force=force)
    with pytest.raises(UnavailableError):
        private_network.require_links(hosts)
