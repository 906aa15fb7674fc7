"""Test upgrades and downgrades of Stead in a locked ring.

A locked ring is a cluster that accepts only changes that are signed by a listed operator. A host
needs a signed permit to run a service group. The `operators` fixture manages the operators' keys.
"""

from contextlib import ExitStack
from pathlib import Path

import pytest

from steadlib.errors import DeniedError, UnavailableError
from supervisor.holder.state_format import get_marker_path
from tests.support.released.locked_hosts import CURRENT, Installations, Machine
from tests.support.released.releases import PREVIOUS
from tests.support.ring.operator_keys import OperatorAccounts

pytestmark = [pytest.mark.slow, pytest.mark.timeout(900)]

GROUP = "web.default"
ROLLING = {"strategy": "rolling", "policy": {"min_healthy_time": "1s"}}


@pytest.fixture(scope="module")
def pythons(tmp_path_factory):
    return Installations(tmp_path_factory.mktemp("code"))


@pytest.fixture
def operators(tmp_path, monkeypatch):
    return OperatorAccounts(tmp_path / "people", monkeypatch)


@pytest.fixture
def launch(tmp_path, pythons):
    with ExitStack() as stack:

        def launch(name, version, *options, peer=None):
            machine = Machine(tmp_path / name, pythons, stack, peer)
            machine.install("web", "db", "idle", "open")
            machine.boot(version, *options)
            return machine

        yield launch


def lock_between_changes(machine, operators):
    """Apply an unsigned configuration, lock the ring, and then apply a signed configuration."""
    machine.host.load("t/web")
    machine.host.apply(GROUP, 1, 'word = "outdated"', wait_s=0)
    machine.run("ring", "lock", operators.write_file("ann"))
    machine.run("config", "apply", GROUP, "word=current", "--no-wait")
    machine.until_serving("web", "current")


def wait_for_format_marker(machine):
    """Wait for the marker file that gives this root directory the format of a locked ring."""
    machine.host.until("the format marker exists", Path(get_marker_path(machine.root.sup)).exists)


def test_locked_host_can_downgrade_to_the_previous_release(launch, operators):
    machine = launch("a", PREVIOUS)
    lock_between_changes(machine, operators)
    pid = machine.host.service_status("web")["pid"]
    machine.switch(CURRENT)
    wait_for_format_marker(machine)
    machine.run("ring", "lock", operators.write_file("ann", "bob"))
    permits = list_permit_tables(machine)
    machine.switch(PREVIOUS)
    machine.run("ring", "lock", operators.write_file("ann"))
    assert machine.host.service_status("web")["pid"] == pid
    machine.host.stop()

    # A failed start of the current version must leave the state usable by the previous one.
    machine.fail_to_boot(CURRENT)
    machine.boot(PREVIOUS)
    machine.until_serving("web", "current")
    assert list_permit_tables(machine) == permits != []
    assert machine.host.send_command("ring operators")["unpermitted"] == []


def list_permit_tables(machine):
    rows = machine.host.send_command("ring records", prefix=f"group/{GROUP}/permits")["rows"]
    return [row["key"] for row in rows]


def wait_for_members(machines, **counts):
    """Wait until all hosts agree on the operators and see the given number of members per group."""

    def has_members(host):
        lock, groups = (
            host.send_command("ring operators"),
            host.send_command("deploy status")["groups"],
        )
        members = {row["group"].removesuffix(".default"): row["members"] for row in groups}
        return counts.items() <= members.items() and not lock["unpermitted"] + lock["unconfirmed"]

    for machine in machines:
        machine.host.until(
            f"the member counts are {counts}", lambda host=machine.host: has_members(host)
        )


def list_pids(machines):
    return [
        {row["service"]: row["pid"] for row in machine.host.send_command("status")}
        for machine in machines
    ]


def test_a_locked_ring_is_upgraded_host_by_host_and_keeps_its_permits(launch, operators, tmp_path):
    a = launch("a", PREVIOUS)
    machines = _, b, c = a, launch("b", PREVIOUS, peer=a), launch("c", PREVIOUS, peer=a)
    for machine in machines:
        machine.host.load("t/web", **ROLLING)
    c.host.load("t/idle", **ROLLING)
    c.host.send_command("stop", name="idle")
    wait_for_members(machines, web=3)
    a.run("ring", "lock", operators.write_file("ann", "bob", extra="any-host open.default"))
    tokens = {}
    for name in ("ann", "bob"):
        operators.log_in(name)
        tokens[name] = a.run("sup", "token", "create", "--name", name).strip()
    c.run("svc", "load", "t/db", "--strategy", "rolling")
    wait_for_members(machines, web=3, db=1)

    # Changes go through a new host, an old one, and a host of the completely upgraded ring.
    for upgraded, sender, word in ((a, a, "one"), (b, c, "two"), (c, b, "three")):
        pids = list_pids(machines)
        upgraded.switch(CURRENT)
        wait_for_members(machines, web=3, db=1)
        assert list_pids(machines) == pids
        sender.run("config", "apply", GROUP, f"word={word}")
        for machine in machines:
            machine.until_serving("web", word)
        if upgraded is a:
            a.run("svc", "load", "t/idle", "--strategy", "rolling")
            wait_for_members(machines, idle=1)
            a.run("ring", "snapshot", "save", tmp_path / "snapshot")
            c.run("ring", "snapshot", "restore", tmp_path / "snapshot")

    c.host.stop()
    operators.log_in("ann")
    # Ann removes Bob while c is down and cannot confirm it. No service may restart.
    pids = list_pids((a, b))
    a.run("ring", "lock", operators.write_file("ann"), code=UnavailableError.exit_code)
    c.boot(CURRENT)
    wait_for_members(machines, web=3, db=1, idle=1)
    assert list_pids((a, b)) == pids

    operators.log_in("bob")
    # Bob's key and token no longer work, but the existing permits do.
    c.run("config", "apply", GROUP, "word=denied", code=DeniedError.exit_code)
    for name, code in (("ann", 0), ("bob", DeniedError.exit_code)):
        b.run("--on", "c", "svc", "status", code=code, STEAD_SUP_TOKEN=tokens[name])
    c.run("svc", "start", "idle")
    b.run("svc", "load", "t/open", "--strategy", "rolling")
    wait_for_members(machines, web=3, db=1, idle=2, open=1)
    operators.log_in("ann")
    b.run("config", "apply", GROUP, "word=last")
    for machine in machines:
        machine.until_serving("web", "last")


@pytest.mark.parametrize("is_other_down", [False, True])
def test_an_operator_leaves_while_one_host_still_runs_the_previous_release(
    launch, operators, is_other_down
):
    """Bob has signed the permit for `db`, which must stay in the ring after he is removed."""
    a = launch("a", PREVIOUS)
    b = launch("b", PREVIOUS, peer=a)
    b.host.load("t/web", **ROLLING)
    wait_for_members((a, b), web=1)
    a.run("ring", "lock", operators.write_file("ann", "bob"))
    operators.log_in("bob")
    b.run("svc", "load", "t/db", "--strategy", "rolling")
    a.switch(CURRENT)
    wait_for_members((a, b), web=1, db=1)
    operators.log_in("ann")
    if is_other_down:
        b.host.stop()
        a.run("ring", "lock", operators.write_file("ann"), code=UnavailableError.exit_code)
        b.boot(PREVIOUS)
    else:
        a.run("ring", "lock", operators.write_file("ann"))
    wait_for_members((a, b), web=1, db=1)
