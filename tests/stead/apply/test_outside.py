"""The visits from outside, to real servers on loopback addresses."""

import hashlib
import socket
import ssl
from contextlib import ExitStack
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread

import pytest
from msgspec.structs import replace

from stead.apply.external_status_checks import add_visits
from stead.apply.outside import visits
from stead.hosts import visitor
from supervisor.certificates.pem import new_key
from supervisor.fleet.core.entrances import Entrances, PublicHost, PublicPort, PublicSite
from supervisor.fleet.messages import FleetStatus
from supervisor.health.port_checks import list_addresses
from supervisor.model.addresses import InterfaceAddress, Network
from tests.support.certificates.self_signed import certificate_for
from tests.support.ports import free_port

DOMAIN = "shop.stead-tests.org"  # Only `Internet.dns` resolves it.
WEB1, WEB2, ELSEWHERE = "127.0.0.11", "127.0.0.12", "127.0.0.13"


class Internet(ExitStack):
    """Two hosts that serve one site, and the DNS through which a visitor finds them."""

    def __init__(self, directory):
        super().__init__()
        self.directory, self.ports = directory, {"http": free_port(), "https": free_port()}
        self.dns = {DOMAIN: {WEB1, WEB2}}
        self.routes = {"root@web1": WEB1, "root@web2": WEB2}
        self.own, fingerprint = self.create_certificate()
        site = PublicSite(
            group="shop.default", domain=DOMAIN, hosts=("web1", "web2"), fingerprint=fingerprint
        )
        self.entrances = Entrances(
            hosts={
                name: PublicHost(entry=f"root@{name}", address="10.0.0.1") for name in site.hosts
            },
            sites=[site],
            http_port=self.ports["http"],
            https_port=self.ports["https"],
        )

    def create_certificate(self):
        key = new_key()
        chain = certificate_for(DOMAIN, key=key)
        (self.directory / "site.pem").write_bytes(chain + key)
        context = ssl.SSLContext(ssl.PROTOCOL_TLS_SERVER)
        context.load_cert_chain(self.directory / "site.pem")
        leaf = chain.decode().partition(ssl.PEM_FOOTER)[0] + ssl.PEM_FOOTER
        return context, hashlib.sha256(ssl.PEM_cert_to_DER_cert(leaf)).hexdigest()

    def serve(self, address, schemes=("http", "https"), *, status=200, is_own=True):
        class Handler(BaseHTTPRequestHandler):
            def do_GET(self):
                self.send_response_only(status)
                self.end_headers()

        for scheme in schemes:
            server = self.enter_context(ThreadingHTTPServer((address, self.ports[scheme]), Handler))
            if scheme == "https":
                context = self.own if is_own else self.create_certificate()[0]
                server.socket = context.wrap_socket(server.socket, server_side=True)
            Thread(target=server.serve_forever, args=(0.005,)).start()
            self.callback(server.shutdown)

    def visit(self, *, has_logins=True, may_lack_dns=False, **changes):
        entrances = replace(self.entrances, **changes)
        verdict = visits.visit_fleet(entrances, has_logins=has_logins, may_lack_dns=may_lack_dns)
        self.rows = verdict.list_rows()
        return [(problem.level, *problem.hosts) for problem in verdict.list_problems()]


@pytest.fixture
def internet(tmp_path, monkeypatch):
    connect = socket.create_connection

    def connect_to_loopback(address, timeout_s):
        host, port = address
        host = min(internet.dns.get(host, {host}))
        assert host.startswith("127.0.0."), host
        return connect((host, port), timeout_s)

    with Internet(tmp_path) as internet:
        monkeypatch.setattr(visitor, "PORTS", internet.ports)
        monkeypatch.setattr(visitor, "getproxies", dict)
        monkeypatch.setattr(
            visitor,
            "resolve",
            lambda name: {name} if name[0].isdigit() else internet.dns.get(name, set()),
        )
        monkeypatch.setattr(visits, "find_route", lambda entry: internet.routes[entry])
        monkeypatch.setattr(socket, "create_connection", connect_to_loopback)
        monkeypatch.setattr(visits, "RETRY_DELAY_S", 0)
        yield internet


def test_a_site_is_visited_on_every_host(internet):
    internet.serve(WEB1)
    internet.serve(WEB2)

    assert internet.visit() == []
    assert [(row.state, row.hosts) for row in internet.rows] == [("met", ("web1", "web2"))]


def test_one_closed_port_of_one_host_fails(internet):
    internet.serve(WEB1)
    internet.serve(WEB2, ["http"])

    assert internet.visit() == [("failed", "web2")]
    restricted = replace(internet.entrances.sites[0], is_restricted=True)
    assert internet.visit(sites=[restricted]) == [("unverified", "web2")]


def test_the_ports_of_a_wildcard_site_are_tested(internet):
    sites = [replace(internet.entrances.sites[0], domain=f"*.{DOMAIN}")]
    internet.serve(WEB1)
    internet.serve(WEB2, ["http"])
    assert internet.visit(sites=sites) == [("failed", "web2")]


def test_a_host_that_has_failed_its_own_check_is_not_reported_again(internet):
    site = replace(internet.entrances.sites[0], hosts=("web1",), is_complete=False)
    internet.serve(WEB1)
    assert internet.visit(sites=[site]) == []


def test_another_server_on_a_hosts_port_fails(internet):
    internet.serve(WEB1)
    internet.serve(WEB2, is_own=False)
    assert internet.visit() == [("failed", "web2")]


@pytest.mark.parametrize("addresses", [set(), {ELSEWHERE}, {WEB1, ELSEWHERE}])
def test_a_missing_or_dead_record_fails(internet, addresses):
    internet.serve(WEB1)
    internet.serve(WEB2)
    internet.dns[DOMAIN] = addresses
    assert internet.visit() == [("failed",)]


@pytest.mark.parametrize(
    ("server", "has_front", "expected"),
    [
        ({"is_own": False}, False, [("unverified",)]),  # It may be the former site.
        ({"is_own": False}, True, []),
        ({"is_own": False, "status": 502}, True, [("failed",)]),
        ({}, False, []),  # It forwards TCP connections.
    ],
)
def test_another_address_must_lead_to_the_fleet(internet, server, has_front, expected):
    internet.serve(WEB1)
    internet.serve(WEB2)
    internet.serve(ELSEWHERE, **server)
    internet.dns[DOMAIN] = {ELSEWHERE}
    assert internet.visit(has_front=has_front) == expected


@pytest.mark.parametrize("route", ["", WEB2])
def test_hosts_may_admit_only_their_load_balancer(internet, route):
    internet.serve(ELSEWHERE)
    internet.routes["root@web2"] = route

    internet.dns[DOMAIN] = {ELSEWHERE}
    assert internet.visit() == []
    internet.dns[DOMAIN] = {ELSEWHERE, WEB1}
    assert internet.visit() == [("failed", "web1")]


def test_without_logins_only_dns_shows_the_way(internet):
    internet.serve(WEB1)
    assert internet.visit(has_logins=False) == [("failed",)]
    internet.serve(WEB2)
    assert internet.visit(has_logins=False) == []


def test_a_published_port_must_accept_connections(internet):
    port = internet.ports["http"]
    ports = [PublicPort(group="api.default", host=host, port=port) for host in ("web1", "web2")]
    internet.serve(WEB1, ["http"])

    assert internet.visit(sites=[], ports=ports) == [("failed", "web2")]
    internet.routes["root@web2"] = ""
    assert internet.visit(sites=[], ports=ports) == [("unverified", "web2")]


@pytest.mark.parametrize(
    ("entry", "address"),
    [
        ("web2", WEB2),
        ("root@only-an-ssh-alias", WEB2),
        ("root@web2.stead-tests.org", WEB1),
        ("web2.stead-tests.org", WEB1),
        ("root@gateway.stead-tests.org:2222", WEB2),
    ],
)
def test_without_logins_a_port_is_tried_at_the_listed_name_or_in_the_ring(internet, entry, address):
    internet.dns |= {"web2.stead-tests.org": {WEB2}, "gateway.stead-tests.org": {WEB1}}
    hosts = internet.entrances.hosts | {"web2": PublicHost(entry=entry, address=address)}
    ports = [PublicPort(group="api.default", host="web2", port=internet.ports["http"])]
    internet.serve(WEB1, ["http"])

    found = internet.visit(has_logins=False, sites=[], ports=ports, hosts=hosts)
    assert found == [("failed", "web2")]
    internet.serve(WEB2, ["http"])
    assert internet.visit(has_logins=False, sites=[], ports=ports, hosts=hosts) == []
    assert [row.state for row in internet.rows] == ["met"]


def test_without_logins_the_ports_of_a_wildcard_site_are_tried(internet):
    sites = [replace(internet.entrances.sites[0], domain=f"*.{DOMAIN}", hosts=("web2",))]
    hosts = internet.entrances.hosts | {"web2": PublicHost(entry="web2", address=WEB2)}
    assert internet.visit(has_logins=False, sites=sites, hosts=hosts) == [("failed", "web2")]


def test_a_cdn_does_not_prove_a_published_port(internet):
    ports = [PublicPort(group="api.default", host="web2", port=internet.ports["http"])]
    internet.routes["root@web2"] = ""
    assert internet.visit(sites=[], ports=ports, has_front=True) == [("unverified", "web2")]


def test_the_load_balancer_of_a_stack_must_accept_connections(internet):
    entrances = Entrances(balancer_url=f"https://{ELSEWHERE}")
    status = FleetStatus(groups=[], undeclared=[], history=[], entrances=entrances)
    internet.serve(ELSEWHERE, ["http"])

    assert [problem.level for problem in add_visits(status, has_logins=True).problems] == ["failed"]
    internet.serve(ELSEWHERE, ["https"])
    assert add_visits(status, has_logins=True).problems == []


@pytest.mark.parametrize("has_logins", [True, False])
def test_a_site_without_tls_may_be_at_a_hosts_second_address(internet, has_logins):
    sites = [replace(internet.entrances.sites[0], fingerprint="")]
    for address in (WEB1, WEB2, ELSEWHERE):
        internet.serve(address, ["http"])
    internet.dns[DOMAIN] = {ELSEWHERE}
    assert internet.visit(has_logins=has_logins, sites=sites) == [("unverified",)]

    hosts = internet.entrances.hosts
    hosts = hosts | {"web2": replace(hosts["web2"], other_addresses=(ELSEWHERE,))}
    assert internet.visit(has_logins=has_logins, sites=sites, hosts=hosts) == []


@pytest.mark.parametrize(("has_logins", "place"), [(True, "web2"), (False, WEB2)])
def test_a_closed_http_port_is_a_risk_if_it_would_only_redirect(internet, has_logins, place):
    internet.serve(WEB1)
    internet.serve(WEB2, ["https"])
    assert internet.visit(has_logins=has_logins) == [("at risk", place)]
    assert {row.state for row in internet.rows} <= {"met"}


def test_a_closed_http_port_fails_a_site_without_tls(internet):
    (site,) = internet.entrances.sites
    plain = replace(site, domain=f"*.{DOMAIN}", fingerprint="")
    internet.serve(WEB1)
    internet.serve(WEB2, ["https"])
    assert internet.visit(sites=[site, plain]) == [("failed", "web2")]


def test_a_first_deployment_may_lack_its_record_if_all_hosts_are_reached(internet):
    internet.serve(WEB1)
    internet.serve(WEB2)
    internet.dns[DOMAIN] = set()
    assert internet.visit(may_lack_dns=True) == [("at risk",)]
    assert internet.visit(may_lack_dns=True, has_logins=False) == [("failed",)]

    internet.routes["root@web2"] = ""
    assert ("failed",) in internet.visit(may_lack_dns=True)
    internet.routes["root@web2"], internet.dns[DOMAIN] = WEB2, {ELSEWHERE}
    assert internet.visit(may_lack_dns=True) == [("failed",)]


def test_a_host_reports_the_addresses_that_dns_can_name():
    names = ("127.0.0.1", "fe80::1", "10.0.0.1", "2606:4700::1")
    assigned = (*map(InterfaceAddress, names), InterfaceAddress("2606:4700::2", is_stable=False))
    assert list_addresses(Network(assigned)) == ("2606:4700::1", "10.0.0.1")
