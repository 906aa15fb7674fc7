"""A fleet reboots itself for patches during the window in its file."""

import json
import tomllib

import pytest

from hart.toml import dumps
from steadlib.errors import FormatError
from supervisor.fleet.core.declaration import DeclaredReboots
from supervisor.fleet.core.reboot_rules import find_window_start
from tests.support.fleet_planning import build_file
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.fleet_files import add_host, apply
from tests.support.sim.fleet.leaders import ROLE, LeaderChecker
from tests.support.sim.fleet.patches import START_WALL_S, forget_stopped_hosts
from tests.support.supervisor.simulated_programs import fails

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ
# A simulation starts at 08:00 UTC.
WINDOW = {"reboot-at": "5 8 * * *", "reboot-window": "30m"}


def start(fleet, settings=WINDOW, *, has_single_instance=False, count=3):
    while len(fleet.hosts) < count:
        add_host(fleet)
    fleet.publish("t/web/2", ROLE)
    hosts = {host.name: ["all"] for host in fleet.hosts}
    services = {"web": {"ident": "t/web/2", "roles": ["all"], "topology": "leader"}}
    if has_single_instance:
        hosts["h1"].append("db")
        services["db"] = {"ident": "t/db", "roles": ["db"]}
    file = {"fleet": {"name": "fleet", **settings}, "hosts": hosts, "service": services}
    text = dumps(file | {"config": {"web.default": {"port": 8081}}})
    apply(fleet, text, "--yes")
    for host in fleet.hosts:
        host.needs_reboot = True
    return text


def count_reboots(fleet):
    return [host.boot_count - 1 for host in fleet.hosts]


def wait_until(fleet, minute):
    fleet.wait(60 * minute - fleet.now)


def test_hosts_reboot_one_at_a_time_in_the_window_and_the_leader_last(fleet):
    text = start(fleet)
    checker = LeaderChecker(fleet)
    wait_until(fleet, 5)
    assert count_reboots(fleet) == [0, 0, 0]
    while fleet.now < 60 * 20:
        fleet.wait(1)
        assert sum(not host.is_powered for host in fleet.hosts) <= 1
        for host in fleet.hosts:
            host.needs_reboot = True  # No host may reboot twice for that.
    assert count_reboots(fleet) == [1, 1, 1]
    assert (len(checker.terms), checker.longest_gap_s <= 3) == (2, True)
    exported = fleet.hosts[0].stead("export", "--fleet").stdout
    assert tomllib.loads(exported)["fleet"].items() >= WINDOW.items()
    apply(fleet, text, "--dry-run")


@pytest.mark.parametrize("fault", ["stays off", "returns broken"])
def test_a_host_that_does_not_recover_stops_the_rest(fleet, fault):
    with forget_stopped_hosts(120):
        start(fleet)
        for host in fleet.hosts:
            host.boot_s = None if fault == "stays off" else 30.0
        fleet.until("one is off", lambda: not all(host.is_powered for host in fleet.hosts))
        (victim,) = (host for host in fleet.hosts if not host.is_powered)
        victim.stub_hook("web", "run", fails(1))
        wait_until(fleet, 25)
    others = [host for host in fleet.hosts if host is not victim]
    assert all(host.needs_reboot and host.serves() for host in others)
    incidents = json.loads(others[0].stead("incident", "list", "--json").stdout)["incidents"]
    assert any(f"reboot of {victim.name}" in json.dumps(row) for row in incidents)


@pytest.mark.parametrize("boot_s", [60.0, None])
def test_a_rollout_waits_for_a_rebooting_host_but_not_for_ever(fleet, boot_s):
    web = {"ident": "t/web", "roles": ["all"]}
    hosts = {"h1": ["all"], "h2": ["all"]}
    file = {"fleet": WINDOW, "hosts": hosts, "service": {"web": web}}
    apply(fleet, dumps(file), "--yes")
    first, second = fleet.hosts
    second.needs_reboot, second.boot_s = True, boot_s
    fleet.until("the host is off", lambda: not second.is_powered)

    apply(fleet, dumps(file | {"config": {"web.default": {"word": "new"}}}), "--wait=0")

    fleet.wait(50)
    assert first.serves(word="first")
    fleet.until("the rollout has begun", lambda: first.serves(word="new"))


def test_nothing_reboots_without_a_window(fleet):
    start(fleet, {})
    wait_until(fleet, 10)
    assert count_reboots(fleet) == [0, 0, 0]


def test_two_electors_keep_a_leader_while_they_reboot(fleet):
    start(fleet, count=2)
    checker = LeaderChecker(fleet)
    wait_until(fleet, 15)
    assert count_reboots(fleet) == [1, 1]
    assert checker.longest_gap_s <= 3


def test_a_freeze_postpones_the_reboots(fleet):
    start(fleet)
    assert fleet.hosts[0].stead("rollout", "freeze").returncode == 0
    wait_until(fleet, 10)
    assert count_reboots(fleet) == [0, 0, 0]
    fleet.hosts[0].stead("rollout", "unfreeze")
    wait_until(fleet, 20)
    assert count_reboots(fleet) == [1, 1, 1]


@pytest.mark.parametrize("is_allowed", [False, True])
def test_the_host_of_a_single_instance_reboots_only_if_the_file_allows_it(fleet, is_allowed):
    start(fleet, WINDOW | {"reboot-single-instances": is_allowed}, has_single_instance=True)
    wait_until(fleet, 15)
    assert count_reboots(fleet) == [is_allowed, 1, 1]


@pytest.mark.parametrize(("minute", "is_open"), [(4, False), (5, True), (34, True), (35, False)])
def test_a_window_lasts_from_its_start_for_its_length(minute, is_open):
    declared = DeclaredReboots(schedule="5 8 * * *", window_s=1800)
    start_s = find_window_start(declared, START_WALL_S + 60 * minute)
    assert start_s == (START_WALL_S + 300 if is_open else None)


@pytest.mark.parametrize(
    "settings",
    [
        {"reboot-at": "3:00"},
        {"reboot-window": "2h"},
        WINDOW | {"reboot-window": "10s"},
        WINDOW | {"reboot-window": "soon"},
    ],
)
def test_an_invalid_window_is_refused(settings):
    with pytest.raises(FormatError):
        build_file({}, fleet=settings)
