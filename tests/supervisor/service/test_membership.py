"""Tests for how changes in a service group's membership affect its members and clients.

Config templates can list a service's peers or the members of a bind (a dependency on another
group). A changed file restarts the service unless it has a reconfigure hook, so one member's
restart must not cascade to the others. `fleet` is a simulated cluster in virtual time.
"""

from collections import Counter
from itertools import pairwise

import pytest

from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.service import BOUND as DB_ADDRESSES_TEMPLATE
from tests.support.sim.fleet.service import PEERS, extend_config
from tests.support.supervisor.simulated_programs import fails

pytestmark = pytest.mark.simulation
LISTS_PEERS = extend_config(peers=PEERS)
# This metadata file marks a package as written for Chef Habitat.
HABITAT = {"TEMPLATES": "lenient"}
RELOADS = {"hooks/reconfigure": "#!/bin/sh\n", "config/count": "{{len svc.members}}"}
BIND = {"binds": ["db:db.default"]}


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish("t/db/1")
        yield fleet


def start_group(fleet, files=None, size=3, **options):
    """Run `t/web` on `size` new hosts, reset the record of process starts, and return the hosts."""
    fleet.publish("t/web/1", files)
    hosts = fleet.add_hosts(size)
    fleet.wait(10)
    fleet.load("t/web", **options)
    fleet.until_serving()
    fleet.wait(30)
    fleet.processes.clear()
    return hosts


def count_starts(fleet, service="web"):
    return Counter(process.host for process in fleet.processes if process.service == service)


@pytest.mark.parametrize("stop", ["shut_down", "power_off"])
def test_only_a_host_that_has_left_the_ring_is_removed(fleet, stop):
    template = "{{#each svc.all_members}}{{#if removed}}{{sys.hostname}}{{/if}}{{/each}}"
    first, second, _ = start_group(fleet, RELOADS | {"config/removed": template})
    file = second.root.service("web") / "config/removed"
    getattr(first, stop)()
    fleet.wait(60)
    assert file.read_text() == ""
    second.stead("ring", "depart", "h1")
    fleet.wait(10)
    assert file.read_text() == "h1"


def stop_and_start(host):
    host.send_command("stop", name="web")
    host.wait(20)
    host.send_command("start", name="web")


@pytest.mark.parametrize("extra_files", [{}, HABITAT])
@pytest.mark.parametrize("options", [{"topology": "leader"}, BIND])
def test_waiting_members_see_each_other_and_their_exports_at_their_first_start(
    fleet, extra_files, options
):
    ports = "{{#each svc.members}}{{cfg.port}} {{/each}}"
    fleet.publish("t/web/1", extend_config(ports=ports) | extra_files)
    fleet.load("t/web", **options)
    first, *_ = fleet.add_hosts(3)
    fleet.wait(10)
    assert not fleet.processes
    # The members wait either for a leader election or for their dependency. Name the voters for
    # the first case, and start the database for the second.
    first.stead("lease", "electorate", "web.default", "h1", "h2", "h3")
    first.load("t/db")
    fleet.until_serving(ports="8080 8080 8080 ")
    assert count_starts(fleet) == {"h1": 1, "h2": 1, "h3": 1}


@pytest.mark.parametrize(
    "restart",
    [
        pytest.param(lambda host: host.send_command("restart", name="web"), id="restart"),
        pytest.param(lambda host: host.exit("web", code=1), id="crash"),
        pytest.param(lambda host: host.restart(), id="reboot"),
        stop_and_start,
    ],
)
def test_restarting_one_member_does_not_restart_its_peers(fleet, restart):
    first, *_ = start_group(fleet, LISTS_PEERS)
    restart(first)
    fleet.wait(60)
    assert count_starts(fleet) == {"h1": 1}


@pytest.mark.parametrize(
    ("remove", "within_s"),
    [
        pytest.param(lambda host: host.send_command("unload", name="web"), 15, id="unloaded"),
        pytest.param(lambda host: host.power_off(), 60, id="lost"),
        # A host that shuts down cleanly may be rebooting, so its peers keep it longer.
        pytest.param(lambda host: host.shut_down(), 330, id="shut down"),
    ],
)
def test_lost_or_unloaded_member_is_removed_from_peer_lists(fleet, remove, within_s):
    first, second = start_group(fleet, LISTS_PEERS, size=2)
    remove(first)
    assert fleet.wait_for(lambda: second.serves(peers="10.0.0.2 "), within_s)


@pytest.mark.parametrize(("extra_files", "count"), [({}, "1"), (HABITAT, "2")])
def test_a_stopped_member_stays_in_reloaded_files_only_in_a_habitat_package(
    fleet, extra_files, count
):
    first, second = start_group(fleet, RELOADS | extra_files, size=2)
    first.send_command("stop", name="web")
    fleet.wait(10)
    assert (second.root.service("web") / "config/count").read_text() == count


@pytest.mark.parametrize("size", [1, 3])
@pytest.mark.parametrize("mode", ["strict", "relaxed"])
def test_a_rollout_restarts_none_of_its_clients(fleet, size, mode):
    fleet.load("t/db", strategy="rolling")
    start_group(fleet, size=size, binding_mode=mode, **BIND)
    fleet.until_serving("db", release=fleet.publish("t/db/2"))
    fleet.wait(20)
    assert not count_starts(fleet)


def test_member_that_stays_down_is_removed_from_client_config(fleet):
    fleet.load("t/db")
    first, second = start_group(fleet, size=2, **BIND)
    first.stub_hook("db", "run", fails(1))
    first.send_command("restart", name="db", wait_s=0)
    assert fleet.wait_for(lambda: second.serves(db="10.0.0.2 "), 30)


@pytest.mark.parametrize("lost", [0, 1])
def test_a_client_drops_the_database_address_when_the_only_other_host_is_lost(fleet, lost):
    fleet.load("t/db")
    hosts = start_group(fleet, size=2, strategy="rolling", **BIND)
    hosts.pop(lost).power_off()
    assert fleet.wait_for(lambda: hosts[0].serves(db=f"{hosts[0].address[0]} "), 90)


def test_repeated_restarts_are_throttled_and_reported_as_incident(fleet):
    first, second = start_group(fleet, LISTS_PEERS, size=2)
    for _ in range(25):
        first.send_command("unload", name="web")
        fleet.wait(5)
        first.load("t/web")
        fleet.wait(5)
    starts = [process.started_at for process in fleet.processes if process.host == "h2"]
    # The membership changes every 5 s, but h2's restarts slow down to a minute or more apart.
    assert max(later - earlier for earlier, later in pairwise(starts)) >= 60
    assert [row["event"] for row in first.send_command("incident list")["incidents"]] == [
        "degraded"
    ]
    fleet.until("the incident ends", lambda: not first.send_command("incident list")["incidents"])
    assert len(second.process().config["peers"].split()) == 2


def elect(hosts, group):
    """Make `hosts` the voters in the group's leader election, and return the elected host."""
    hosts[0].stead("lease", "electorate", group, *(host.name for host in hosts))
    hosts[0].until("there is a leader", lambda: hosts[0].internals.census.leader(group))
    hosts[0].wait(30)
    name = hosts[0].internals.census.leader(group).sys.hostname
    return next(host for host in hosts if host.name == name)


def test_a_new_leader_causes_no_restarts_while_a_peer_reboots(fleet):
    """The template does not use the leader, so the rebooting peer stays in the peer lists."""
    fleet.publish("t/web/1", LISTS_PEERS)
    fleet.load("t/web", topology="leader")
    hosts = fleet.add_hosts(3)
    fleet.wait(10)
    leader = elect(hosts, "web.default")
    rebooting, other = (host for host in hosts if host is not leader)
    fleet.processes.clear()
    rebooting.shut_down()
    fleet.wait(20)
    leader.stead("lease", "step-down", "web.default")
    fleet.wait(30)
    assert leader.internals.census.leader("web.default").sys.hostname == other.name
    assert not count_starts(fleet)


def test_a_client_follows_the_new_database_leader_when_its_only_peer_is_lost(fleet):
    template = "{{#if bind.db.leader}}{{bind.db.leader.sys.hostname}}{{/if}}"
    config = extend_config(leader=template)["config/service.json"]
    # Remove the default list of database addresses, so that only the leader affects the file.
    leader_only_config = config.replace(DB_ADDRESSES_TEMPLATE, "")
    fleet.publish("t/web/1", {"config/service.json": leader_only_config})
    fleet.load("t/db", topology="leader")
    hosts = fleet.add_hosts(3)
    fleet.wait(10)
    leader = elect(hosts, "db.default")
    hosts.remove(leader)
    for host in (leader, hosts[0]):
        host.load("t/web", strategy="rolling", **BIND)
    fleet.wait(30)
    leader.power_off()
    assert fleet.wait_for(lambda: any(hosts[0].serves(leader=host.name) for host in hosts), 120)


def test_a_waiting_member_without_an_export_does_not_keep_its_peers_from_starting(fleet):
    files = extend_config(ids="{{#each svc.members}}{{cfg.id}}{{/each}}") | {"EXPORTS": "id=id\n"}
    fleet.publish("t/web/1", files)
    configured, other = fleet.add_hosts(2)
    configured.root.user_config("web").parent.mkdir(parents=True)
    configured.root.user_config("web").write_text("id = 7")
    other.load("t/web", wait_s=0, **BIND)
    fleet.until("the waiting member is published", lambda: configured.internals.census.inactive)
    configured.load("t/web")
    assert configured.serves(ids="7")


def test_a_habitat_package_waits_for_three_members_if_the_voters_are_named_first(fleet):
    fleet.publish("t/web/1", LISTS_PEERS | HABITAT)
    hosts = fleet.add_hosts(3)
    fleet.wait(10)
    assert hosts[0].stead("lease", "electorate", "web.default", "h1", "h2", "h3").returncode == 0
    for host in hosts:
        host.load("t/web", topology="leader", wait_s=0)
        fleet.wait(30)
    assert [len(process.config["peers"].split()) for process in fleet.processes] == [3, 3, 3]


@pytest.mark.parametrize("is_lost", [False, True])
def test_a_rolling_restart_waits_if_it_would_leave_no_majority_running(fleet, is_lost):
    first, _, third = start_group(fleet, RELOADS, strategy="rolling")
    if is_lost:
        third.power_off()
    else:
        third.send_command("stop", name="web")
    fleet.wait(20)
    restart = ("svc", "restart", "web", "--in-turn", "--wait", "30")
    # Exit code 7 is a timeout: `--in-turn` waits until the group can spare this member.
    assert first.stead(*restart).returncode == 7
    assert not count_starts(fleet)
    if is_lost:
        third.power_on()
    else:
        third.send_command("start", name="web")
    assert first.stead(*restart).returncode == 0
