"""A site whose hosts can all overlap gets a release on all of them at once."""

from contextlib import contextmanager
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from stead.apply import plan_inputs
from supervisor.fleet.core import host_reports
from supervisor.model.spec.spec import ServiceGroup
from supervisor.service.zero_downtime import overlap
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply, create_token
from tests.support.sim.fleet.service import CRASHES
from tests.support.sim.fleet.sites import serving_sites

pytestmark = [pytest.mark.simulation, pytest.mark.long]
environ = fleet_files.environ
OVERLAP = {"service.toml": "overlap = true\n[health]\nexec = 'true'\n"}
SITE = 'domains = ["shop.example.org"]\n'


@pytest.fixture
def fleet(tmp_path, environ):
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet):
        fleet.add_hosts(3)
        fleet.wait(5)
        create_token(fleet, environ)
        yield fleet


def build_file(release, keys):
    hosts = '[fleet]\ncertificates = "none"\n[hosts]\nh1 = ["web"]\nh2 = ["web"]\nh3 = ["web"]\n'
    return f'{hosts}[service.web]\nident = "{release}"\nroles = ["web"]\n{keys}'


@contextmanager
def without_memory(fleet):
    """Let no host overlap, and yield the number of serving hosts at each moment."""
    counts = []

    def count():
        counts.append(sum(host.internals.services["web"].serving for host in fleet.hosts[:3]))
        fleet.world.after(0.1, count)

    count()
    with patch.object(overlap.memory, "check_memory", lambda *_: "the memory is full"):
        yield counts


def measure_spread(fleet, release):
    """Return the seconds between the first and the last start of a release."""
    starts = [item.started_at for item in fleet.processes if item.config.get("release") == release]
    assert len(starts) == 3
    return max(starts) - min(starts)


@pytest.mark.parametrize(
    ("keys", "new_files", "is_at_once"),
    [
        (SITE, OVERLAP, True),
        (SITE, {}, False),
        (f"{SITE}update.max_unavailable = 1", OVERLAP, False),
        (f'{SITE}traffic_check = "off"', OVERLAP, False),
        (f'{SITE}update.windows = ["daily 00:00-23:59 UTC"]', OVERLAP, False),
        ("", OVERLAP, False),
    ],
    ids=["site", "no overlap", "stated", "unwatched", "windows", "no site"],
)
def test_only_a_watched_site_without_a_stated_batch_skips_the_turns(
    fleet, keys, new_files, is_at_once
):
    apply(fleet, build_file(fleet.publish("t/web/1", OVERLAP), keys), "--yes")
    release = fleet.publish("t/web/2", new_files)
    apply(fleet, build_file(release, keys), "--yes")
    assert (measure_spread(fleet, release) < 5) == is_at_once


def test_hosts_take_turns_while_any_member_has_the_previous_version(fleet, monkeypatch):
    apply(fleet, build_file(fleet.publish("t/web/1", OVERLAP), SITE), "--yes")
    old_id = fleet.hosts[2].internals.sys.member_id

    def read_version(_, member):
        return "0.5.0" if member.hex() == old_id else "0.6.0"

    monkeypatch.setattr(host_reports, "read_member_version", read_version)
    release = fleet.publish("t/web/2", OVERLAP)
    apply(fleet, build_file(release, SITE), "--yes")
    assert measure_spread(fleet, release) >= 5


def test_a_release_that_crashes_everywhere_stops_no_old_instance(fleet):
    apply(fleet, build_file(fleet.publish("t/web/1", OVERLAP), SITE), "--yes")
    old = [item for item in fleet.processes if item.service == "web"]
    apply(fleet, build_file(fleet.publish("t/web/2", OVERLAP | CRASHES), SITE), "--yes", code=11)
    assert [item.ended_at for item in old] == [None] * 3


def test_a_fleet_that_has_begun_with_turns_keeps_them(fleet, monkeypatch):
    build = plan_inputs.build_declaration

    def build_as_older(*arguments):
        return replace(build(*arguments), defaults_version=0, may_skip_turns=False)

    with monkeypatch.context() as context:
        context.setattr(plan_inputs, "build_declaration", build_as_older)
        apply(fleet, build_file(fleet.publish("t/web/1", OVERLAP), SITE), "--yes")
    for version in (2, 3):
        release = fleet.publish(f"t/web/{version}", OVERLAP)
        apply(fleet, build_file(release, SITE), "--yes")
        assert measure_spread(fleet, release) > 5


@pytest.mark.parametrize("index", [0, 3], ids=["member", "other host"])
def test_the_rollback_of_an_update_at_once_takes_turns(fleet, index):
    fleet.add_hosts(1)
    fleet.wait(5)
    for version in (1, 2):
        release = fleet.publish(f"t/web/{version}", OVERLAP)
        apply(fleet, build_file(release, SITE).replace("[hosts]", "[hosts]\nh4 = []"), "--yes")
    host = fleet.hosts[index]

    assert measure_spread(fleet, release) < 5
    with without_memory(fleet) as counts:
        run(host, "rollout", "rollback", "web.default", "--wait", "600")
    assert min(counts) == 2


def begin_update(fleet):
    """Begin an update at once, which only h3 has yet to finish, and return the old release."""
    keys = f'{SITE}update.min_healthy_time = "60s"'
    old = fleet.publish("t/web/1", OVERLAP)
    apply(fleet, build_file(old, keys), "--yes")
    apply(fleet, build_file(fleet.publish("t/web/2", OVERLAP), keys), "--yes", "--wait", "0")
    assert fleet.wait_for(lambda: len(list_releases(fleet)) == 6, 60)
    for _ in range(15):  # Each stall prolongs the host's health-check period.
        fleet.hosts[2].hang_supervisor(4)
        fleet.wait(5)
    assert fleet.wait_for(lambda: list_releases(fleet).count(old) == 1, 120)
    return old


def list_releases(fleet):
    running = (item for item in fleet.processes if item.service == "web" and item.ended_at is None)
    return [item.config["release"] for item in running]


def is_finished(fleet):
    return not fleet.hosts[0].internals.rollouts.get_rollout(ServiceGroup.parse("web.default")).open


@pytest.mark.parametrize("cause", ["abort", "crash"])
def test_an_open_update_at_once_rolls_back_in_turns(fleet, cause):
    old = begin_update(fleet)
    with without_memory(fleet) as counts:
        if cause == "abort":
            run(fleet.hosts[0], "rollout", "abort", "web.default", "--wait", "0")
        else:
            fleet.hosts[2].exit("web", code=1)
        assert fleet.wait_for(lambda: is_finished(fleet), 600)
    assert (min(counts), list_releases(fleet)) == (2, [old] * 3)


@pytest.mark.parametrize(("keys", "least"), [("", 2), ('update.max_unavailable = "100%"', 0)])
def test_hosts_that_can_no_longer_overlap_take_turns_in_a_retry(fleet, keys, least):
    old = fleet.publish("t/web/1", OVERLAP)
    apply(fleet, build_file(old, SITE + keys), "--yes")
    run(fleet.hosts[0], "rollout", "freeze")
    fleet.wait(5)
    new = fleet.publish("t/web/2", OVERLAP)
    apply(fleet, build_file(new, SITE + keys), "--yes", "--wait", "0")
    fleet.wait(20)
    with without_memory(fleet) as counts:
        run(fleet.hosts[0], "rollout", "retry", "web.default", "--wait", "0")
        run(fleet.hosts[0], "rollout", "unfreeze")
        assert fleet.wait_for(lambda: is_finished(fleet), 600)
    assert (min(counts), list_releases(fleet)) == (least, [new] * 3)
