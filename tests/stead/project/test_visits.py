"""Tests of the external site check, which requests the site from the developer's machine."""

from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer
from threading import Thread
from types import SimpleNamespace
from unittest.mock import Mock

import pytest

from stead.hosts import visitor
from stead.hosts.ssh import Ssh
from stead.project import outside_check
from stead.project.agent_protocol.replies import Package
from stead.project.endpoints import Endpoint, list_port_endpoints
from tests.support.projects.project_files import parse_project

# Each value says whether the domain has HTTPS.
DOMAINS = {"shop.test": False, "*.shop.test": False}
CLOSED_ADDRESS = "127.0.0.2"


@pytest.fixture
def pages(monkeypatch):
    """Serve pages by their paths. A page is a status code, or the target of a redirect."""
    pages = {"/": 200, "/broken": 500}

    class Handler(BaseHTTPRequestHandler):
        def do_GET(self):
            page = pages[self.path]
            if self.headers["Cookie"]:
                page = pages.get("with cookie", page)
            self.send_response_only(page if isinstance(page, int) else 302)
            self.send_header("Location", page)
            self.send_header("Set-Cookie", "seen=1")
            self.end_headers()

    with ThreadingHTTPServer(("127.0.0.1", 0), Handler) as server:
        Thread(target=server.serve_forever, args=(0.005,)).start()
        monkeypatch.setitem(visitor.PORTS, "http", server.server_port)
        monkeypatch.setattr(outside_check, "RETRY_DELAY_S", 0)
        monkeypatch.setattr(visitor, "getproxies", dict)
        yield pages
        server.shutdown()


def check_site(address="127.0.0.1", settings="", domains=DOMAINS):
    """Run the check against a host at `address`, and return "KIND RESULT" for each finding."""
    host = Mock(label="web1")
    host.send.return_value.firewall = None
    host.ssh.find_direct_address.return_value = address
    hosts = SimpleNamespace(
        project=parse_project(settings), configured=[host], get_recorded_login=lambda _: "web1"
    )
    host.ssh.login.host = "web1"
    endpoints = [Endpoint(name, has_tls=has_tls) for name, has_tls in domains.items()]
    endpoints = endpoints or [Endpoint("web1", visitor.PORTS["http"])]
    checks = outside_check.OutsideCheck(hosts, endpoints, judges_page=True, timeout_s=30).run()
    return [f"{item.kind} {item.result}" for item in checks]


@pytest.mark.parametrize(
    ("site", "result"),
    [
        ({}, "passed"),
        ({"/": 404}, "passed"),
        ({"/": "/broken#top"}, "failed"),
        ({"/": "http://www.shop.test/broken"}, "failed"),
        ({"/": "/"}, "failed"),  # This is a redirect loop.
        ({"/": "/", "with cookie": 200}, "passed"),
        ({"/": "/a b", "/a%20b": 200}, "passed"),
        ({"/": "http://login.other.test/broken"}, "passed"),
        ({"/": "https://shop.test/broken"}, "passed"),  # A load balancer terminates TLS.
    ],
)
def test_redirects_are_followed_only_within_project_domains(pages, site, result):
    pages.update(site)
    assert check_site() == [f"site {result}"]


def test_a_closed_port_fails_only_if_visitors_take_the_same_route(pages):
    assert check_site(CLOSED_ADDRESS) == ["port failed"]
    # An empty address means that this machine has no direct route to the host.
    assert check_site("") == ["port unverified"]
    assert check_site(CLOSED_ADDRESS, 'allow-from = ["192.0.2.0/24"]') == ["port unverified"]
    assert check_site(CLOSED_ADDRESS, "check-from-outside = false") == []
    # The domain resolves to another server, as it does with a load balancer.
    assert check_site(CLOSED_ADDRESS, domains={"127.0.0.1": False}) == [
        "site passed",
        "port unverified",
    ]


@pytest.mark.parametrize(
    ("address", "settings", "status", "expected"),
    [
        ("127.0.0.1", "", 200, ["site passed"]),
        ("127.0.0.1", "", 500, ["site failed"]),
        ("127.0.0.1", "", 0, ["site passed"]),  # The response is not HTTP.
        (CLOSED_ADDRESS, "", 200, ["port unverified"]),
        (CLOSED_ADDRESS, 'publish = ["0.0.0.0/0"]', 200, ["port failed"]),
        (CLOSED_ADDRESS, 'publish = ["10.0.0.0/8"]', 200, ["port unverified"]),
        (CLOSED_ADDRESS, "check-from-outside = false", 200, []),
    ],
)
def test_a_site_without_a_domain_is_visited_at_its_port(pages, address, settings, status, expected):
    pages["/"] = status
    assert check_site(address, settings, domains={}) == expected


@pytest.mark.parametrize(
    ("exports", "applied", "ports"),
    [
        ({"port": "http.port"}, {}, {8000}),
        ({"port": "http.port"}, {"http": {"port": 8001}}, {8001}),
        ({"port": "http.port"}, {"host": "127.0.0.1"}, set()),
        ({}, {}, set()),
    ],
)
def test_only_an_exported_port_beyond_loopback_is_an_endpoint(exports, applied, ports):
    package = Package(exports=exports, defaults={"http": {"port": 8000}})
    endpoints = list_port_endpoints(parse_project(""), package, applied)
    assert {endpoint.port for endpoint in endpoints} == ports


def test_a_protected_site_must_ask_for_its_password(pages):
    assert check_site(settings="password = true") == ["access failed"]
    pages["/"] = 401
    assert check_site(settings="password = true") == ["site passed"]


@pytest.mark.parametrize(
    ("config", "address"),
    [
        ({"port": "22"}, "web1"),
        ({"port": "2200"}, "web1"),
        ({"port": "2222"}, ""),
        ({"proxyjump": "bastion"}, ""),
        ({"proxycommand": "aws ssm start-session"}, ""),
    ],
)
def test_jump_host_or_forwarded_port_is_not_a_direct_route(config, address):
    ssh = Mock(_config={"hostname": "web1", **config})
    # This is $SSH_CONNECTION. The server listens on 2200, so port 2222 must be forwarded.
    ssh.run.return_value = "192.0.2.1 50000 192.0.2.2 2200\n"
    assert Ssh.find_direct_address(ssh) == address
