"""Test the table of `stead fleet status`, which the dashboard also shows."""

import json

import pytest

from supervisor.fleet.core.declaration import ConfigScope, Declaration, DeclaredHost
from supervisor.fleet.core.document import Document, encode_document, revise
from supervisor.model.lock.scopes import FLEET_KEY
from tests.support.gateway.control_client import create_operator_token
from tests.support.gateway.pages import fetch_page
from tests.support.gateway.running_gateway import serve_gateway
from tests.support.sim.fleet.declarations import apply, declare_service, pin
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.waiting import until_async


def read_status(host):
    host.wait(20)
    result = host.stead("fleet", "status", "--check", "--json")
    assert host.stead("fleet", "status", "--check").returncode == result.returncode
    (row,) = json.loads(result.stdout)["groups"]
    return result.returncode, row["declared"], row["running"], row["healthy"], len(row["drift"])


@pytest.mark.simulation
def test_stops_changed_configurations_and_lost_hosts_show_as_drift(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/web/1")
        first, second, bystander = fleet.add_hosts(3)
        fleet.wait(5)
        assert first.stead("fleet", "status").returncode == 5
        first.stead("config", "apply", "web.default", "word=declared")
        apply(
            first,
            Declaration(
                services={"web": declare_service("web")},
                hosts=pin([first, second], "web"),
                config_scopes={"web.default": ConfigScope(has_table=True)},
            ),
        )
        assert read_status(bystander) == (0, 2, 2, 2, 0)
        second.stead("svc", "stop", "web")
        assert read_status(bystander) == (12, 2, 1, 1, 1)
        second.stead("svc", "start", "web")
        first.stead("config", "apply", "web.default", "word=other")
        assert read_status(bystander) == (12, 2, 2, 2, 1)
        first.stead("config", "apply", "web.default", "word=declared")
        assert read_status(bystander) == (0, 2, 2, 2, 0)
        second.shut_down()
        assert read_status(bystander) == (12, 2, 1, 1, 1)
        history = json.loads(first.stead("fleet", "status", "--history", "--json").stdout)
        assert [row["revision"] for row in history] == [1]


@pytest.mark.asyncio
async def test_the_first_page_shows_the_declared_groups(tmp_path):
    declaration = Declaration(
        services={"web": declare_service("web")}, hosts={"absent-host": DeclaredHost(("web",))}
    )
    async with serve_gateway(tmp_path) as (host, gateway):
        token = create_operator_token(host)
        assert 'id="declared"' not in await fetch_page(gateway, token, "/")
        content = revise(Document(0), declaration, 1)
        host.ring.put(FLEET_KEY, encode_document(content, by="ann", at=0, summary=""))

        async def fetch_declared():
            page = await fetch_page(gateway, token, "/")
            return page if 'id="declared"' in page else ""

        # Pages share a status for up to a second.
        text = await until_async("the page has the declaration", fetch_declared)
        assert 'href="/groups/web.default"' in text
        assert "absent-host" in text
