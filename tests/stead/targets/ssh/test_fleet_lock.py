"""A command that changes hosts holds the fleet's mutex until it ends."""

from types import SimpleNamespace

import pytest

from hart.toml import loads
from stead.files.fleet_file import parse_fleet_file
from stead.hosts.protocol import FLEET_LOCK_PATH, LOCK_PATH
from stead.hosts.ssh import Ssh
from stead.targets.ssh.connections import Connections
from steadlib.errors import UnavailableError

# The IDs sort in another order than the lines. `alias` is `a`, and `new` has no Stead.
HOST_IDS = {"a": "2", "b": "1", "alias": "2"}
FILE = 'fleet.name = "shop"\n[hosts]\n"me@a" = []\n"me@b" = []\n"me@alias" = []\n"me@new" = []'


@pytest.fixture
def held(monkeypatch):
    """The locks that are held, oldest first, each as a host's ID and a path."""
    locks = []

    def start_agent(ssh):
        if ssh.login.host not in HOST_IDS:
            raise UnavailableError(ssh.login.host, "has no agent")
        host_id, own_locks = HOST_IDS[ssh.login.host], []

        def call(request, told):
            assert (host_id, request.path) not in locks, "the command waits for itself"
            own_locks.append((host_id, request.path))
            locks.append(own_locks[-1])

        def close():
            for lock in own_locks:
                locks.remove(lock)

        return SimpleNamespace(
            id=host_id, call=call, close=close, say=print, offer_signing=id, locked_paths=set()
        )

    monkeypatch.setattr(Ssh, "become_root", lambda _: None)
    monkeypatch.setattr(Ssh, "close", lambda _: None)
    for name in ("Agent", "HostConnection"):
        start_agent.close = lambda agent: agent.close()
        monkeypatch.setattr(f"stead.targets.ssh.connections.{name}", start_agent)
    return locks


def connect():
    return Connections(parse_fleet_file(loads(FILE, thing="fleet.toml"), "fleet.toml"))


def test_the_lock_is_taken_once_on_each_host_that_has_stead_in_one_order(held):
    with connect() as connections:
        connections.acquire_fleet_mutex(connections.entries, "apply")
        connections.acquire_both_mutexes(["me@a", "me@b"], "apply")
        assert held == [(id_, path) for path in (FLEET_LOCK_PATH, LOCK_PATH) for id_ in "12"]
        assert not connections.failures
    assert not held


def test_the_lock_outlasts_the_agents_that_an_upgrade_replaces(held):
    with connect() as connections:
        connections.acquire_both_mutexes(["me@a"], "apply")
        connections.close_agent("me@a")
        assert held == [("2", FLEET_LOCK_PATH)]


def test_an_apply_within_another_command_neither_waits_for_its_lock_nor_releases_it(held):
    with connect() as outer:
        outer.acquire_fleet_mutex(["me@a"], "host remove")
        with connect() as inner:
            inner.holds_fleet_mutex = True
            inner.release_fleet_mutex()
            inner.acquire_both_mutexes(["me@a"], "apply")
        assert held == [("2", FLEET_LOCK_PATH)]
