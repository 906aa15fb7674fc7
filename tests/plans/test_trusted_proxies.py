"""Test which forwarding headers the real nginx and HAProxy pass on to their servers."""

import http.client
import json
import subprocess
import threading
from http.server import BaseHTTPRequestHandler, ThreadingHTTPServer

import pytest

from hart.toml import dumps
from tests.support.builder.workshop import Workshop
from tests.support.fleet.demo_stages import stead
from tests.support.plans.packages import build_plan, install_archives
from tests.support.plans.unprivileged_user import get_unprivileged_prefix
from tests.support.ports import free_port
from tests.support.supervisor.real_supervisor import run_supervisor
from tests.support.waiting import until

pytestmark = [pytest.mark.network, pytest.mark.timeout(1200)]
BALANCER, VISITOR = "127.0.0.2", "127.0.0.3"
HEADERS = {
    "X-Forwarded-For": "198.51.100.1",
    "X-Forwarded-Host": "shop.example.org",
    "X-Forwarded-Proto": "https",
}


class Echo(BaseHTTPRequestHandler):
    def do_GET(self):
        self.send_response(200)
        self.end_headers()
        values = [", ".join(self.headers.get_all(name, [])) for name in HEADERS]
        self.wfile.write(json.dumps(values).encode())


@pytest.fixture
def backend():
    with ThreadingHTTPServer(("127.0.0.1", 0), Echo) as server:
        threading.Thread(target=server.serve_forever).start()
        yield f"127.0.0.1:{server.server_port}"
        server.shutdown()


def request(port, source, headers):
    """Return the forwarding headers that the server has received, or else the status."""
    connection = http.client.HTTPConnection("127.0.0.1", port, 10, (source, 0))
    try:
        connection.request("GET", "/", headers={"Host": "inner", **headers})
        response = connection.getresponse()
        return json.load(response) if response.status == 200 else response.status
    finally:
        connection.close()


def create_certificate(path):
    options = ["-newkey", "ec", "-pkeyopt", "ec_paramgen_curve:P-256", "-nodes", "-subj", "/CN=a"]
    command = ["openssl", "req", "-x509", *options, "-keyout", "-"]
    path.write_bytes(subprocess.run(command, capture_output=True, check=True).stdout)


@pytest.mark.parametrize(("plan", "status_table"), [("nginx", "status"), ("haproxy", "stats")])
def test_only_a_trusted_proxy_describes_the_visitor(tmp_path, backend, plan, status_table):
    workshop, port = Workshop(tmp_path), free_port()
    root, group = workshop.root, f"{plan}.default"
    package = install_archives(build_plan(plan), root, workshop.keys)
    config = {
        "port": port,
        "servers": [backend],
        "trusted-proxies": [BALANCER, "fd00::/8"],
        status_table: {"port": free_port()},
    }
    root.user_config(plan).parent.mkdir(parents=True)
    root.user_config(plan).write_text(dumps(config))
    forwarded = [f"198.51.100.1, {BALANCER}", "shop.example.org", "https"]

    def run(*arguments):
        result = stead(*arguments, env={"STEAD_ROOT": str(root.path)})
        assert result.code == 0, result.err

    with run_supervisor(root, "--http-disable", within=get_unprivileged_prefix()) as host:
        run("svc", "load", str(package.ident), "--wait=120")
        assert request(port, BALANCER, HEADERS) == forwarded
        assert request(port, BALANCER, {}) == [BALANCER, "inner", "http"]
        assert request(port, VISITOR, HEADERS) == [VISITOR, "inner", "http"]

        create_certificate(tmp_path / "site.pem")
        run("file", "upload", group, str(tmp_path / "site.pem"))
        host.apply(group, 1, dumps({"tls": {"certificate": "site.pem", "port": free_port()}}))
        until("HTTP is redirected", lambda: request(port, BALANCER, {}) == 301, interval_s=0.2)
        until("a visitor is redirected", lambda: request(port, VISITOR, HEADERS) == 301)
        assert request(port, BALANCER, HEADERS) == forwarded
