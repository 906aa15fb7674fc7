"""A login that may only plan cannot make a supervisor read a secret."""

import pytest

from stead.agent import read_only
from stead.hosts.operations import Forward
from tests.support.sim.fleet import fleet_files

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ

FILE = """
[hosts]
h1 = ["web"]

[service.web]
ident = "t/web"
roles = ["web"]

[config."web.default"]
port = 8081
"""


def test_a_draft_is_not_rendered_with_the_hosts_secrets(fleet, monkeypatch):
    def forward(request, _):
        return fleet.hosts[0].send_command(request.command, **request.fields)

    monkeypatch.setattr(read_only.request_forwarding, "forward", forward)
    fleet_files.apply(fleet, FILE, "--yes")
    fleet.wait(30)
    spec = fleet.hosts[0].send_command("fleet state")["declaration"]["services"]["web"]["spec"]
    draft = {"spec": spec, "config": "port = 8082", "scope": {"has_table": True}}
    request = Forward("fleet check", {"drafts": {"web.default": draft}})
    assert forward(request, None)["web.default"]["effects"]
    assert not read_only.forward_query(request, None)["web.default"]["effects"]
