"""The hosts take a fleet's traffic into the private network, and out again, with the change."""

import pytest

from hart.image.host_names import render_bind_address
from supervisor.fleet.core.document import UNVERSIONED_FORMAT, read_document
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.template_rendering.rendering import get_proxy_routes
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply, interrupt, plan, refuse
from tests.support.sim.fleet.locked_ring import lock, people
from tests.support.sim.fleet.logins import Logins, publish_client, publish_server
from tests.support.sim.fleet.service import CONFIG, DEFAULTS
from tests.support.sim.fleet.sites import serving_sites
from tests.support.sim.fleet.tunnels import (
    SimulatedLogins,
    get_tunnel_address,
    linking_hosts,
    list_tunnel_members,
)

__all__ = ["people"]  # A fixture.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
FILE = """
[fleet]
private-network = {is_private}
certificates = "none"
[hosts]
h1 = ["app", "db"]
h2 = ["app"]
[service.db]
ident = "t/postgresql"
roles = ["db"]
update.min_healthy_time = "2s"
[service.shop]
ident = "t/shop/{release}"
roles = ["app"]
binds = ["postgresql:db.default", "db:db.default"]
domains = {domains}
update.min_healthy_time = "2s"
"""
BAD_RELEASE = 3
ALL_MEMBERS = {
    ("h1", "db"),
    *((host, service) for host in ("h1", "h2") for service in ("shop", "web-server")),
}


def write_file(*, is_private, release=1, domains=("shop.test",)):
    return FILE.format(is_private=str(is_private).lower(), release=release, domains=list(domains))


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet), linking_hosts(fleet):
        publish_server(fleet, "postgresql")
        for release in (1, 2, BAD_RELEASE):
            publish_client(fleet, "postgresql", release, crashes=release == BAD_RELEASE)
        fleet.add_hosts(2)
        fleet.wait(5)
        yield fleet


def list_server_addresses(fleet):
    """Return the addresses of the database with which its clients were started."""
    return {host.process("shop").config["db"].strip() for host in fleet.hosts}


def observe(fleet, logins):
    """Return the releases, the logins, the members in the tunnel and the domains."""
    host = fleet.hosts[0].internals
    return (
        {item.process("shop").config["release"].split("/")[2] for item in fleet.hosts},
        logins.list_accepted() | logins.list_used(),
        list_tunnel_members(fleet.hosts[0]),
        {domain for route in get_proxy_routes(host, host.census) for domain in route.domains},
    )


@pytest.mark.parametrize("is_locked", [False, True])
@pytest.mark.parametrize("release", [2, BAD_RELEASE])
def test_the_hosts_finish_or_undo_four_edits_without_the_command(
    people, fleet, monkeypatch, release, is_locked
):
    logins = Logins(fleet, "postgresql")
    if is_locked:
        lock(fleet.hosts[0], people)
    apply(fleet, write_file(is_private=False), "--yes")
    before = observe(fleet, logins)
    outages = []
    fleet.on_stop.append(
        lambda stopped: (
            outages.append(fleet.now)
            if stopped.service == "shop"
            and not any(host.serves("shop") for host in fleet.hosts if host.name != stopped.host)
            else None
        )
    )
    edited = write_file(is_private=True, release=release, domains=("shop.test", "new.test"))

    interrupt(fleet, monkeypatch, edited, "--rotate=shop_postgresql", is_published=True)
    fleet.wait(400)

    assert (logins.refusals, outages) == ([], [])
    if release == BAD_RELEASE:
        assert observe(fleet, logins) == before
        assert list_server_addresses(fleet) == {fleet.hosts[0].address[0]}
        assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 12
        return
    releases, passwords, members, domains = observe(fleet, logins)
    assert (releases, members, domains) == ({"2"}, ALL_MEMBERS, {"shop.test", "new.test"})
    assert len(passwords) == 1
    assert passwords != before[1]
    assert list_server_addresses(fleet) == {get_tunnel_address(fleet.hosts[0])}
    run(fleet.hosts[0], "fleet", "status", "--check")
    apply(fleet, edited, "--dry-run")


def test_a_command_that_dies_before_the_revision_has_moved_no_traffic(fleet, monkeypatch):
    apply(fleet, write_file(is_private=False), "--yes")
    count = len([item for item in fleet.processes if item.service != NETWORK_SERVICE])

    interrupt(fleet, monkeypatch, write_file(is_private=True), is_published=False)
    fleet.wait(60)
    apply(fleet, write_file(is_private=False))

    assert len([item for item in fleet.processes if item.service != NETWORK_SERVICE]) == count
    assert not any(host.process(NETWORK_SERVICE) for host in fleet.hosts)


def test_a_failed_change_keeps_the_traffic_in_the_tunnel(fleet):
    apply(fleet, write_file(is_private=True), "--yes")
    assert [item.service for item in fleet.processes].count("shop") == 2
    refuse(fleet, write_file(is_private=False), 6)

    apply(fleet, write_file(is_private=False, release=BAD_RELEASE), "--yes", code=11)
    assert list_tunnel_members(fleet.hosts[0]) == ALL_MEMBERS

    apply(fleet, write_file(is_private=False, release=2))
    assert list_tunnel_members(fleet.hosts[0]) == set()
    assert list_server_addresses(fleet) == {fleet.hosts[0].address[0]}
    assert not any(host.process(NETWORK_SERVICE) for host in fleet.hosts)
    apply(fleet, write_file(is_private=False, release=2), "--dry-run")


def test_a_service_that_was_loaded_by_hand_is_adopted_into_the_tunnel(fleet):
    fleet.publish("t/web/1")
    fleet.load("t/web")
    fleet.until_serving()
    text = """
    fleet.private-network = true
    hosts = { h1 = ["app"], h2 = ["app"] }
    service.web = { ident = "t/web", roles = ["app"] }
    """

    apply(fleet, text, "--yes")

    assert list_tunnel_members(fleet.hosts[0]) == {("h1", "web"), ("h2", "web")}
    assert [item.service for item in fleet.processes].count("web") == 2
    apply(fleet, text, "--dry-run")


def test_a_network_that_lists_its_groups_stays_until_it_is_turned_off(fleet, monkeypatch):
    """Stead 0.5.0 has stored the groups in the network's configuration, and not in the specs."""
    link = SimulatedLogins.link
    groups = ("db.default", "shop.default", "web-server.default")
    with monkeypatch.context() as patch:
        patch.setattr(SimulatedLogins, "link", lambda self, hosts: link(self, hosts, groups))
        patch.setattr("stead.plan.implied.complete.choose_addresses", lambda file, *_, **__: file)
        apply(fleet, write_file(is_private=True), "--yes")
    assert read_document(fleet.hosts[0].internals.records, FLEET_FILE).format == UNVERSIONED_FORMAT
    assert list_tunnel_members(fleet.hosts[0]) == ALL_MEMBERS
    apply(fleet, write_file(is_private=True), "--dry-run")

    interrupt(fleet, monkeypatch, write_file(is_private=False), is_published=True)
    fleet.wait(200)

    assert list_tunnel_members(fleet.hosts[0]) == set()
    assert list_server_addresses(fleet) == {fleet.hosts[0].address[0]}
    assert list(plan(fleet, write_file(is_private=False))) == ["stop the tunnel"]
    apply(fleet, write_file(is_private=False))
    apply(fleet, write_file(is_private=False), "--dry-run")


def test_a_client_keeps_loopback_while_only_it_or_its_local_server_is_in_the_tunnel(fleet):
    server, _ = render_bind_address("postgresql")
    files = {
        "default.toml": DEFAULTS + '[postgresql]\npassword = ""\n',
        "BINDS_OPTIONAL": "db=port\npostgresql=port\n",
        "config/service.json": f'{{"server": "{server}", {CONFIG.removeprefix("{")}',
    }
    fleet.publish("t/shop/4", files)

    for is_private in (False, True, False):
        apply(fleet, write_file(is_private=is_private, release=4), "--yes")

    clients = [item for item in fleet.processes if (item.host, item.service) == ("h1", "shop")]
    assert {client.config["server"] for client in clients} == {"127.0.0.1"}
