"""Test in a simulated fleet which data a replicated group has after `stead lease recover`."""

import dataclasses

import pytest
from msgspec import structs

from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet import data_worker
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir, list_data
from tests.support.sim.fleet.fleet_files import add_host, apply, environ, fleet

__all__ = ["environ", "fleet"]  # Fixtures.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
NAME = "postgresql"
GROUP = ServiceGroup.parse("postgresql.default")
FILE = """
[fleet]
name = "fleet"
{backup_to}
[hosts]
h1 = ["db"]
h2 = ["db"]
{third_host}
[service.postgresql]
ident = "t/postgresql"
roles = ["db"]
topology = "leader"
"""
LAYOUTS = {"two hosts": None, "third voter": "[]", "three hosts": '["db"]'}


def start_group(fleet, environ, layout="two hosts", *, has_location=True):
    """Return the leader and a standby, which have the data {"1"} and a backup of it."""
    environ.update(BACKUP_KEY)
    if roles := LAYOUTS[layout]:
        add_host(fleet)
    fleet.publish("t/postgresql/1", {"hooks/init": "#!/bin/sh\n# GROUP_FOUNDER\ntrue\n"})
    text = FILE.format(
        backup_to=f'backup-to = "{LOCATION}"' if has_location else "",
        third_host=f"h3 = {roles}" if roles else "",
    )
    apply(fleet, text, "--yes")
    members = [host for host in fleet.hosts if host.process(NAME)]
    for host in members:
        write(host, "1")
    fleet.wait(30)
    leader, standby, *_ = sorted(members, key=lambda host: not is_leader(host))
    run(leader, "fleet", "backup", f"--service={NAME}")
    return leader, standby


def write(host, name):
    (get_data_dir(host, NAME) / name).touch()


def delete_data(host):
    for path in get_data_dir(host, NAME).iterdir():
        path.unlink()


def is_leader(host):
    return bool(host.internals.leases.token(GROUP))


def is_serving_leader(host):
    return host.process(NAME) is not None and is_leader(host)


def has_reported_kept_data(host):
    events = host.send_command("events") if host.process(NAME) else ()
    return any(row["is_problem"] and "outdated-" in row["what"] for row in events)


def recover(host):
    return host.stead("lease", "recover", str(GROUP), "--yes")


def lose_leader_in_restore(fleet, leader):
    """Restore, and lose the leader before any standby has copied its data."""
    run(leader, "fleet", "restore", f"--service={NAME}", "--yes")
    standbys = [host for host in fleet.hosts if host is not leader and host.process(NAME)]
    assert not any(list_data(host, NAME) for host in standbys)
    for host in (leader, *standbys):
        host.power_off()  # The simulated server, unlike a real one, would run without data.
    fleet.wait(60)
    for host in standbys:
        delete_data(host)
        host.power_on()
    fleet.wait(90)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_members_without_data_restore_the_newest_backup(fleet, environ, layout):
    leader, standby = start_group(fleet, environ, layout)
    lose_leader_in_restore(fleet, leader)
    survivors = [host for host in fleet.hosts if host is not leader]
    assert not any(host.process(NAME) for host in survivors)

    result = recover(standby)

    assert result.returncode == 0, result.stderr
    assert "does not have the current data" in result.stderr
    (successor,) = filter(is_serving_leader, survivors)
    assert list_data(successor, NAME) == {"1"}


@pytest.mark.parametrize("is_departed", [False, True])
@pytest.mark.parametrize("leftover", ["pgdata.new", "pgdata.diverged", "replicas"])
def test_leftovers_do_not_count_as_data(fleet, environ, leftover, is_departed):
    leader, standby = start_group(fleet, environ)
    leader.power_off()
    fleet.wait(60)
    if is_departed:
        run(standby, "ring", "depart", leader.name)
    standby.power_off()
    delete_data(standby)
    write(standby, leftover)
    standby.power_on()
    fleet.wait(60)

    result = recover(standby)

    assert result.returncode == 0
    assert "does not have the current data" in result.stderr
    assert list_data(standby, NAME) == {"1"}


def test_a_recovery_waits_for_a_long_restore(fleet, environ, monkeypatch):
    leader, standby = start_group(fleet, environ)
    lose_leader_in_restore(fleet, leader)
    monkeypatch.setattr(data_worker, "TASK_S", (150, 150))  # The restore has three tasks.

    assert recover(standby).returncode == 0

    assert is_serving_leader(standby)
    leader.power_on()
    fleet.until("the lost host reports its data", lambda: has_reported_kept_data(leader))


def test_a_group_whose_disks_are_all_missing_restores_nothing_unasked(fleet, environ):
    start_group(fleet, environ)
    for host in fleet.hosts:
        host.power_off()
        delete_data(host)
    for host in fleet.hosts:
        host.power_on()

    fleet.wait(180)

    assert not any(host.process(NAME) or list_data(host, NAME) for host in fleet.hosts)


def test_a_complete_group_starts_whatever_the_location_has(fleet, environ):
    start_group(fleet, environ)
    (saved,) = (
        items for (place, _), items in fleet.data_worker.backups.items() if LOCATION in place
    )
    task = structs.replace(saved[-1].task, generation=20300101000000)
    saved.append(dataclasses.replace(saved[-1], task=task))
    for host in fleet.hosts:
        host.power_off()
    for host in fleet.hosts:
        host.power_on()

    fleet.until("both run", lambda: all(host.process(NAME) for host in fleet.hosts))


def test_one_of_two_lost_hosts_brings_the_data_back(fleet, environ):
    leader, standby = start_group(fleet, environ, "three hosts", has_location=False)
    lose_leader_in_restore(fleet, leader)
    (other,) = set(fleet.hosts) - {leader, standby}
    other.power_off()
    fleet.wait(60)
    assert recover(standby).returncode != 0

    leader.power_on()

    fleet.until("it leads again", lambda: is_serving_leader(leader))


@pytest.mark.parametrize("layout", LAYOUTS)
def test_without_backups_the_group_resumes_when_the_lost_host_returns(fleet, environ, layout):
    leader, standby = start_group(fleet, environ, layout, has_location=False)
    lose_leader_in_restore(fleet, leader)
    assert recover(standby).returncode != 0
    assert not any(host.process(NAME) for host in fleet.hosts if host is not leader)

    leader.power_on()

    fleet.until("it leads again", lambda: is_serving_leader(leader))
    fleet.until("the standby runs", lambda: standby.process(NAME))
    assert list_data(leader, NAME) == {"1"}


@pytest.mark.parametrize("layout", ["two hosts", "third voter"])
def test_a_standby_that_has_missed_a_restore_gets_the_restored_data(fleet, environ, layout):
    leader, standby = start_group(fleet, environ, layout)
    write(standby, "2")
    standby.power_off()
    fleet.wait(60)
    run(leader, "fleet", "restore", f"--service={NAME}", "--yes")
    write(leader, "3")
    run(leader, "fleet", "backup", f"--service={NAME}")
    leader.power_off()
    fleet.wait(60)
    standby.power_on()
    fleet.wait(60)
    assert list_data(standby, NAME) == {"1", "2"}

    assert recover(standby).returncode == 0

    assert list_data(standby, NAME) == {"1", "3"}


def test_a_host_that_returns_with_a_missed_restore_does_not_undo_a_recovery(fleet, environ):
    lost, survivor = start_group(fleet, environ, has_location=False)
    survivor.power_off()
    fleet.wait(60)
    run(lost, "fleet", "restore", f"--service={NAME}", "--yes")
    lost.power_off()
    survivor.power_on()
    fleet.wait(60)

    assert recover(survivor).returncode == 0
    write(survivor, "2")
    fleet.wait(5)
    lost.power_on()
    fleet.wait(90)

    assert list_data(survivor, NAME) == {"1", "2"}
    assert all(host.process(NAME) for host in fleet.hosts)
    assert len(survivor.internals.leases.list_elector_ids(GROUP)) == 2
    assert has_reported_kept_data(lost)


@pytest.mark.parametrize("layout", LAYOUTS)
def test_lost_hosts_that_return_alone_do_not_serve_their_outdated_data(fleet, environ, layout):
    _, survivor = start_group(fleet, environ, layout)
    lost = [host for host in fleet.hosts if host is not survivor]
    for host in lost:
        host.power_off()
    fleet.wait(60)
    assert recover(survivor).returncode == 0
    write(survivor, "2")
    fleet.wait(30)
    survivor.power_off()

    for host in lost:
        host.power_on()
    for _ in range(120):
        fleet.wait(1)
        assert not any(map(is_serving_leader, lost))

    survivor.power_on()
    fleet.until("the survivor leads", lambda: is_serving_leader(survivor))
    fleet.until("a lost host follows", lambda: any(host.process(NAME) for host in lost))
    assert list_data(survivor, NAME) == {"1", "2"}
