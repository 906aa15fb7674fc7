"""What `stead apply` prints while it waits, and at its end, on a simulated fleet."""

import pytest

from stead.apply.ring import Ring
from steadlib.errors import UnavailableError
from supervisor.base.control.progress import FleetEvent, GroupState, get_event
from supervisor.client.rollout_progress import RolloutDisplay
from supervisor.fleet.messages import CheckFleetStatus
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.tiers import build_file, build_tiers, declare, fleet

__all__ = ["fleet"]  # Fixtures.

pytestmark = pytest.mark.simulation


@pytest.fixture
def events(monkeypatch):
    """Collect the groups' events that the command receives."""
    received, show = [], RolloutDisplay.show

    def record(display, message):
        if isinstance(event := get_event(message), FleetEvent):
            received.append(event.groups)
        show(display, message)

    monkeypatch.setattr(RolloutDisplay, "show", record)
    return received


@pytest.mark.parametrize(
    ("host_count", "lines_max"),
    [(3, 9), pytest.param(100, 29, marks=[pytest.mark.long, pytest.mark.timeout(900)])],
)
def test_a_successful_change_prints_few_lines(tmp_path, host_count, lines_max):
    """A build adds one more line."""
    with simulated_fleet(tmp_path) as fleet:
        old, new = fleet.publish("t/web/1"), fleet.publish("t/web/2")
        fleet.add_hosts(host_count)
        fleet.wait(10)
        hosts = "".join(f'{host.name} = ["app"]\n' for host in fleet.hosts)
        policy = 'max_unavailable = "25%"'
        apply(fleet, f"[hosts]\n{hosts}" + declare("web", ident=str(old), policy=policy))
        result = apply(fleet, f"[hosts]\n{hosts}" + declare("web", ident=str(new), policy=policy))
    assert len((result.stdout + result.stderr).splitlines()) <= lines_max, result.stderr
    assert str(new) in result.stderr


def test_a_group_is_queued_while_the_group_that_it_binds_starts_or_changes(fleet, events):
    for word in ("first", "second"):
        events.clear()
        apply(fleet, build_tiers(word, f'word = "{word}"'))
        while_unavailable = [
            groups["web"]
            for groups in events
            if "db" in groups and not groups["db"].finished and not groups["web"].is_blocked
        ]
        assert while_unavailable
        assert {event.state for event in while_unavailable} == {GroupState.QUEUED}
        assert all(event.state != GroupState.FAILING for row in events for event in row.values())


def test_a_rolled_back_group_is_never_shown_as_done(fleet, events):
    apply(fleet, build_file(declare("web", ident="t/web/1")))
    events.clear()
    apply(fleet, build_file(declare("web", ident=str(fleet.publish("t/web/2", CRASHES)))), code=11)
    states = [groups["web"] for groups in events if "web" in groups]
    assert any(event.is_rolling_back for event in states)
    assert all(event.state != GroupState.DONE for event in states)


def test_the_summary_has_the_changed_services_and_the_open_ports(fleet):
    cache = declare("cache", settings='publish = ["5001=any"]')
    apply(fleet, build_file(declare("db"), declare("web"), cache))
    summary = apply(fleet, build_file(declare("db"), declare("web", 'word = "new"'), cache)).stderr
    assert "t/web/1" in summary
    assert "h1:5001" in summary
    assert "t/db/1" not in summary


def test_a_change_whose_verdict_is_lost_is_no_success(fleet, monkeypatch):
    send = Ring.send

    def lose_status(ring, request, **options):
        if isinstance(request, CheckFleetStatus):
            raise UnavailableError("h1", "the connection was lost")
        return send(ring, request, **options)

    monkeypatch.setattr(Ring, "send", lose_status)
    assert "the connection was lost" in apply(fleet, build_file(declare("web")), code=7).stderr


def test_hosts_with_the_same_name_are_counted_separately(fleet, events):
    namesake = fleet.add_host(hostname="h2")
    fleet.wait(10)
    member_ids = (host.internals.sys.member_id for host in (fleet.hosts[1], namesake))
    hosts = "".join(f'{member_id} = ["app"]\n' for member_id in member_ids)
    apply(fleet, f"[hosts]\n{hosts}" + declare("web"))
    assert {groups["web"].total for groups in events if "web" in groups} == {2}
