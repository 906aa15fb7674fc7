"""An apply succeeds only if no host of the fleet may still admit a removed operator."""

import json
from types import SimpleNamespace
from unittest.mock import Mock

import pytest
from msgspec.structs import replace

from hart.toml import dumps
from stead.apply import final_checks
from stead.hosts import operator_confirmation
from stead.plan.ring_state import RingState
from steadlib.errors import EXIT_DIFFERS, UnavailableError
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.status_types import FleetHost
from tests.support.errors import raises_error
from tests.support.ring.operator_keys import format_line, write_key
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.fleet_files import apply

fleet, environ = fleet_files.fleet, fleet_files.environ


def render(operators, hosts, word="old"):
    return dumps(
        {
            "fleet": {"operators": [*map(format_line, operators), "permitted-hosts *"]},
            "hosts": {host: ["web"] if host == "h1" else [] for host in hosts},
            "service": {"web": {"ident": "t/web", "roles": ["web"]}},
            "config": {"web.default": {"word": word}},
        }
    )


@pytest.fixture
def lost_host(fleet, environ, tmp_path):
    """Lock the ring for ann and bob, and turn off a host that runs no service."""
    write_key(tmp_path / "keys", "ann")
    environ["STEAD_OPERATOR_KEY"] = str(tmp_path / "keys/ann")
    apply(fleet, render(["ann", "bob"], ["h1", "h2"]), "--yes")
    fleet.hosts[1].power_off()
    fleet.wait(60)
    return fleet.hosts[1]


@pytest.mark.long
@pytest.mark.simulation
def test_every_apply_fails_until_a_listed_host_has_the_operators(fleet, lost_host):
    text = render(["ann"], ["h1", "h2"], word="new")

    for _ in range(2):
        apply(fleet, text, "--yes", "--wait=0", code=UnavailableError.exit_code)
    fleet.wait(120)

    assert fleet.hosts[0].serves("web", word="new")
    plan = apply(fleet, text, "--dry-run", "--json", code=EXIT_DIFFERS)
    assert json.loads(plan.stdout)["steps"] == []
    lost_host.power_on()
    fleet.wait(60)
    apply(fleet, text, "--yes")


@pytest.mark.long
@pytest.mark.simulation
@pytest.mark.usefixtures("lost_host")
def test_a_lost_host_can_leave_the_file_together_with_an_operator(fleet):
    apply(fleet, render(["ann"], ["h1"]), "--yes")


def build_ring(*replies, former_hosts=()):
    """Return a ring whose reachable member is unconfirmed in each reply that is true."""
    host = FleetHost(name="h2", member_id="2" * 32, is_reachable=True, is_supported=True)
    empty, declaration = RingState.build_empty("shop"), Declaration(former_hosts=former_hosts)
    state = RingState.build(
        empty.facts, replace(empty.fleet, hosts=[host], declaration=declaration)
    )
    locks = [SimpleNamespace(unconfirmed=["h2 (22222222)"] if reply else []) for reply in replies]
    return Mock(fetch_state=lambda: state, send=Mock(side_effect=locks))


def test_a_reachable_host_is_awaited_for_a_limited_time(monkeypatch):
    monkeypatch.setattr(operator_confirmation, "POLL_S", 0)
    final_checks.await_operators(build_ring(True, True, False))

    monkeypatch.setattr(operator_confirmation, "WAIT_S", 0)
    with raises_error("change_unconfirmed", hosts=["h2"]):
        final_checks.await_operators(build_ring(True))


def test_a_host_that_is_being_expelled_is_not_awaited():
    final_checks.await_operators(build_ring(True, former_hosts=("2" * 32,)))
