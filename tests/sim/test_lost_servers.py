"""A client whose servers have all stopped does not work, so it restarts without a turn.

A turn lasts at least MIN_HEALTHY_S, so clients that take turns start at least that far apart.
"""

from itertools import pairwise

import pytest

from hart.toml import dumps
from tests.support.marks import mark_long_after_first
from tests.support.sim.fleet.data_worker import get_data_dir
from tests.support.sim.fleet.fleet import RING, simulated_fleet
from tests.support.sim.fleet.service import BOUND, CONFIG

pytestmark = pytest.mark.simulation
MIN_HEALTHY_S = 20
FIRST = "{{#if bind.db}}{{bind.db.first.sys.ip}} {{/if}}"


@pytest.fixture
def fleet(tmp_path):
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def publish(fleet, template):
    fleet.publish("t/db/1")
    fleet.publish("t/web/1", {"config/service.json": CONFIG.replace(BOUND, template)})


def start_clients(fleet, template, server_count):
    """Return the clients' hosts, and the servers' hosts with `bind.db.first` in front."""
    publish(fleet, template)
    hosts = fleet.add_hosts(3 + server_count)
    clients = hosts[:3]
    servers = sorted(hosts[3:], key=lambda host: host.internals.sys.member_id)
    for host in servers:
        host.load("t/db")
    fleet.wait(10)
    policy = {"min_healthy_time": f"{MIN_HEALTHY_S}s"}
    for host in clients:
        host.load("t/web", strategy="rolling", binds=["db:db.default"], policy=policy)
    fleet.until("the clients serve", lambda: all(host.serves() for host in clients))
    fleet.wait(30)
    return clients, servers


def await_switch(clients, server):
    """Return the sorted times at which the clients have started with only this server."""
    address = f"{server.address[0]} "
    server.fleet.until(
        "the clients switch", lambda: all(host.serves(db=address) for host in clients), within_s=300
    )
    return sorted(host.process().started_at for host in clients)


def have_taken_turns(starts):
    return all(later - earlier >= MIN_HEALTHY_S for earlier, later in pairwise(starts))


def run(host, *arguments, stdin=""):
    result = host.stead(*arguments, stdin=stdin)
    assert result.returncode == 0, result.stderr


@pytest.mark.parametrize("template", [FIRST, BOUND], ids=["first", "members"])
# The old server sorts before or after the new one.
@pytest.mark.parametrize("source", mark_long_after_first([0, 1]))
def test_clients_follow_a_service_that_moves_with_its_data_at_once(fleet, template, source):
    def apply(owner):
        web = {"ident": "t/web", "roles": ["web"], "binds": ["db:db.default"]}
        web["update"] = {"min_healthy_time": f"{MIN_HEALTHY_S}s"}
        file = {
            "fleet": {"name": RING},
            "hosts": {host.name: ["web", *["db"] * (host is owner)] for host in hosts},
            "service": {"db": {"ident": "t/db", "roles": ["db"]}, "web": web},
            "config": {"web.default": {"port": 8081}},
        }
        run(hosts[0], "apply", "-", "--yes", stdin=dumps(file))

    publish(fleet, template)
    hosts = fleet.add_hosts(2)
    old, new = hosts[source], hosts[1 - source]
    fleet.wait(5)
    apply(old)
    (get_data_dir(old, "db") / "1").touch()
    fleet.wait(60)
    apply(new)
    starts = await_switch(hosts, new)
    assert starts[-1] - new.process("db").started_at < 5


@pytest.mark.parametrize("action", ["stop", "unload", "shut down"])
def test_clients_of_a_stopped_server_need_no_turn(fleet, action):
    clients, (old, new) = start_clients(fleet, FIRST, 2)
    server = old.process("db")
    if action == "shut down":
        old.shut_down()
    else:
        run(old, "svc", action, "db")
    assert await_switch(clients, new)[-1] - server.ended_at < 5


def test_clients_that_also_name_a_working_server_take_turns(fleet):
    clients, (old, new) = start_clients(fleet, BOUND, 2)
    run(old, "svc", "stop", "db")
    assert have_taken_turns(await_switch(clients, new))


def test_clients_of_an_unreachable_server_take_turns(fleet):
    clients, (old, new) = start_clients(fleet, FIRST, 2)
    fleet.partition([old], [new, *clients])
    assert have_taken_turns(await_switch(clients, new))


def test_a_stopped_server_that_no_file_names_lets_no_other_change_skip_its_turn(fleet):
    clients, (old, _) = start_clients(fleet, "{{#each svc.members}}{{sys.ip}} {{/each}}", 2)
    leaving = clients.pop()
    run(leaving, "svc", "unload", "web")
    run(old, "svc", "stop", "db")
    fleet.until(
        "the clients drop their peer",
        lambda: all(
            host.serves() and len(host.process().config["db"].split()) == 2 for host in clients
        ),
    )
    assert have_taken_turns(sorted(host.process().started_at for host in clients))
