"""An update after which the clients cannot connect stops at the first host, and is rolled back."""

from unittest.mock import patch

import pytest

from steadlib.linux.listeners import Listener
from supervisor.service.run import port_owner_lookup
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.patches import get_loop
from tests.support.sim.fleet.service import DEFAULTS, extend_config
from tests.support.sim.fleet.sites import serving_sites

pytestmark = pytest.mark.simulation
# Validation does not know these keys, so it is as if the program had the values built in.
SOCKET = {"nic": "0.0.0.0", "on": "5432", "protocol": "tcp", "delay_s": "0", "role": "any"}
FILE = """
[fleet]
certificates = "none"
[hosts]
h1 = ["db"]
h2 = ["db"]
h3 = ["web"]
[service.web]
ident = "t/web"
roles = ["web"]
{client}
[service.db]
ident = "t/db"
roles = ["db"]
{server}
[config."db.default"]
"""
BOUND = FILE.format(client='binds = ["db:db.default"]', server="")
UNBOUND = FILE.format(client="", server="")


class Kernel:
    """The sockets of the simulated servers, each of which listens as its configuration says."""

    def __init__(self, fleet):
        self._fleet = fleet

    def find_listeners(self, port, protocol="tcp"):
        host = get_loop().machine
        return [
            Listener(process.config["nic"], port, id(process))
            for process in self._fleet.processes
            if (process.host, process.service, process.ended_at) == (host.name, "db", None)
            and (process.config["on"], process.config["protocol"]) == (str(port), protocol)
            and self._fleet.world.now >= process.started_at + float(process.config["delay_s"])
            and (
                process.config["role"] == "any" or host.internals.services["db"].handover.is_leader
            )
        ]

    def find_own_listeners(self, port, pid, start_id):
        process = get_loop().machine.holder.get_process("db")
        return [item for item in self.find_listeners(port) if item.inode == id(process)]


@pytest.fixture
def overlap():
    return False


@pytest.fixture
def fleet(tmp_path, overlap):
    defaults = "".join(f'{key} = "{value}"\n' for key, value in SOCKET.items())
    files = {
        **extend_config(**{key: f"{{{{cfg.{key}}}}}" for key in SOCKET}),
        "default.toml": DEFAULTS.replace("8080", "5432") + defaults,
        "service.toml": f"overlap = {str(overlap).lower()}\n[health]\nexec = 'true'\n",
    }
    with simulated_fleet(tmp_path) as fleet, serving_sites(fleet):
        kernel = Kernel(fleet)
        with patch.multiple(
            port_owner_lookup,
            find_listeners=kernel.find_listeners,
            find_own_listeners=kernel.find_own_listeners,
        ):
            fleet.publish("t/web/1")
            fleet.publish("t/db/1", files)
            fleet.add_hosts(3)
            fleet.wait(5)
            yield fleet


def list_hosts_that_ran(fleet, **config):
    return {item.host for item in fleet.processes if config.items() <= item.config.items()}


def list_servers(fleet):
    return [host.holder.get_process("db") for host in fleet.hosts[:2]]


def test_a_new_port_that_the_program_ignores_is_rolled_back(fleet):
    apply(fleet, BOUND, "--yes")
    error = apply(fleet, BOUND + "port = 9100", "--yes", code=11).stderr

    assert "9100" in error
    assert "0.0.0.0:5432" in error
    members = fleet.hosts[2].internals.census.serving_members("db.default")
    assert [member.exports["port"] for member in members] == [5432, 5432]
    apply(fleet, BOUND + 'port = 9100\non = "9100"', "--yes")


@pytest.mark.parametrize(
    "text",
    [
        BOUND,
        FILE.format(client="", server='domains = ["shop.example.org"]'),
        FILE.format(client="", server='publish = ["192.0.2.0/24"]'),
    ],
    ids=["bind", "proxy", "publish"],
)
def test_a_server_with_remote_clients_cannot_retreat_to_loopback(fleet, text):
    apply(fleet, text, "--yes")
    error = apply(fleet, text + 'nic = "127.0.0.1"', "--yes", code=11).stderr

    assert "127.0.0.1:5432" in error
    assert len(list_hosts_that_ran(fleet, nic="127.0.0.1")) == 1
    assert [server.config["nic"] for server in list_servers(fleet)] == ["0.0.0.0"] * 2


def test_a_client_that_the_same_edit_removes_does_not_hold_its_server_back(fleet):
    """A database's implied address goes with its last client, which is unloaded only at the end."""
    apply(fleet, BOUND, "--yes")
    start, end = BOUND.index("[service.web]"), BOUND.index("[service.db]")
    text = (BOUND[:start] + BOUND[end:]).replace('["web"]', "[]")

    apply(fleet, text + 'nic = "127.0.0.1"', "--yes")

    assert [server.config["nic"] for server in list_servers(fleet)] == ["127.0.0.1"] * 2
    assert fleet.hosts[2].process("web") is None


@pytest.mark.parametrize("overlap", [True])
@pytest.mark.parametrize("change", ['nic = "127.0.0.1"', 'on = "5433"'])
def test_the_socket_of_an_old_instance_does_not_vouch_for_the_new_one(fleet, change):
    apply(fleet, BOUND, "--yes")
    fleet.wait(60)
    servers = list_servers(fleet)
    apply(fleet, BOUND + change, "--yes", code=11)

    assert list_servers(fleet) == servers
    apply(fleet, BOUND + 'word = "harmless"', "--yes")
    assert [server.config["word"] for server in list_servers(fleet)] == ["harmless"] * 2


@pytest.mark.parametrize(
    "change", ['nic = "127.0.0.1"', 'protocol = "udp"', 'delay_s = "8"', 'port = 0\non = "0"']
)
def test_a_deliberate_change_or_a_late_port_passes(fleet, change):
    apply(fleet, UNBOUND, "--yes")
    apply(fleet, UNBOUND + change, "--yes")


def test_a_leader_that_becomes_a_standby_need_not_listen(fleet):
    text = FILE.format(client="", server='topology = "leader"') + 'role = "leader"\n'
    text = text.replace('h3 = ["web"]', 'h3 = ["web", "db"]')
    apply(fleet, text, "--yes")
    apply(fleet, text + 'word = "harmless"', "--yes")
