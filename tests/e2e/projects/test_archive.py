"""End-to-end tests of the continuous copy of a project's data to a second host.

The data host runs PostgreSQL. The copy host copies the backups, and receives the write-ahead log
(WAL) with pg_receivewal.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them.
"""

import json

import pytest

from tests.support.lab.backup_paths import locate_private_dir
from tests.support.lab.laptop import Exit, format_host_options
from tests.support.lab.old_release import OldLaptop, run_sql
from tests.support.release_builds import build_released
from tests.support.released.releases import PREVIOUS
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]
ARCHIVER = "greeter-archiver"  # The service of Stead 0.5.0.
FIND_RECEIVER = "pgrep -x pg_receivewal"


def create_with_default_schedule(laptop):
    laptop.create("greeter", 'healthy-for = "1s"\nbackup-at = "never"\n')
    laptop.commit("stead.toml", 'backup-at = "never"\n', "")


def read_state(lab, host, name):
    path = f"{locate_private_dir('postgresql')}/{name}.json"
    return json.loads(lab.run(host, f"cat {path}").stdout or "{}")


def read_time(lab, host):
    return float(lab.run(host, "date +%s.%N").stdout)


def await_state(lab, host, name, predicate):
    """Wait until one of the project's JSON state files on a host satisfies a predicate."""

    def check():
        return (state := read_state(lab, host, name)) and predicate(state)

    until(f"{name}.json on {host} is as expected", check, within_s=300, interval_s=3)


def await_protection(ann, lab, data_host, copy_host):
    """Wait until the backups and the WAL are copied, and assert that `stead status` agrees."""
    now_s = read_time(lab, data_host)
    await_state(lab, copy_host, "copy", lambda state: state["saved"] and not state["problem"])
    for host in (data_host, copy_host):
        await_state(lab, host, "log", lambda log: log["until"] > now_s and not log["problem"])
    # With streamed WAL, losing the data host would lose at most 2 seconds of writes.
    streamed = {"data": "postgresql", "copy": copy_host, "saved_until": None, "loss_s": 2}

    def is_protected(status):
        database, files = status["data_at_risk"]
        unpassed = {check["kind"] for check in status["checks"] if check["result"] != "passed"}
        has_copies = (database, files["data"], files["copy"]) == (streamed, "files", copy_host)
        return has_copies and not unpassed & {"archive", "backup", "copy"}

    await_status(ann, "the data is protected", is_protected)
    ann.stead("status")


def await_status(ann, description, predicate):
    """Return the first status that satisfies a predicate. The hosts' reports take a few seconds."""

    def check():
        status = ann.json("status", code=None)
        return status if predicate(status) else None

    return until(description, check, within_s=90, interval_s=5)


def has_archiver(lab, host):
    return ARCHIVER in lab.run(host, "stead svc status --json").stdout


def test_data_is_copied_by_default_and_dead_wal_receiver_is_reported(ann, lab):
    data_host, copy_host = lab.boot(2)
    create_with_default_schedule(ann)
    ann.stead("up", *format_host_options([data_host, copy_host]), "--database=postgresql")
    run_sql(ann, data_host, "CREATE TABLE orders AS SELECT 'tea' AS item")
    await_protection(ann, lab, data_host, copy_host)
    webhook, messages = lab.start_webhook()
    ann.stead("notify", stdin=webhook)
    messages.clear()

    # The receiver dies, and fails at each restart.
    program = lab.run(copy_host, f"readlink /proc/$({FIND_RECEIVER})/exe").stdout.strip()
    lab.run_checked(copy_host, f"chmod -x {program} && kill -9 $({FIND_RECEIVER})")
    until("an alert is sent", lambda: messages, within_s=300)
    run_sql(ann, data_host, "INSERT INTO orders VALUES ('milk')")
    status = ann.json("status", code=Exit.PROBLEM_FOUND)
    (cause,) = (check for check in status["checks"] if check["result"] == "failed")
    assert (cause["kind"], cause["host"]) == ("archive", copy_host)
    assert [message["data"]["command"] for message in messages] == [cause["command"]]
    assert status["data_at_risk"][0]["loss_s"] > 60
    # The suggested command must be runnable.
    ann.stead(*cause["command"].split()[1:])
    lab.run_checked(copy_host, f"chmod +x {program}")
    await_protection(ann, lab, data_host, copy_host)

    # Backups are still copied while the project is down.
    ann.stead("down", "--yes")
    until("the receiver has exited", lambda: not lab.run(copy_host, FIND_RECEIVER).stdout)
    stopped_at = read_time(lab, data_host)
    ann.stead("backup")
    assert read_state(lab, copy_host, "copy")["saved"] > stopped_at
    # Frequent backups rely on the WAL, so the newest copy is newer than the last database dump.
    ann.commit("stead.toml", "healthy-for", 'backup-at = "* * * * *"\nhealthy-for')
    ann.stead("up")
    await_state(lab, copy_host, "copy", lambda state: state["saved"] > state["dumped"])
    # The archivers keep working when the hosts' addresses change.
    ann.commit("stead.toml", "healthy-for", "private-network = false\nhealthy-for")
    ann.stead("up", "--yes")
    moved_at = read_time(lab, data_host)
    ann.stead("backup")
    assert read_state(lab, copy_host, "copy")["saved"] > moved_at
    await_protection(ann, lab, data_host, copy_host)
    # The first backup and the two manual ones have a dump, so they do not need the WAL.
    assert [row["needs_log"] for row in ann.json("backup", "--list")].count(False) >= 3

    # After the loss of the data host, the status suggests a restore on the copy host.
    lab.power_off(data_host)
    ann.stead("status", code=Exit.PROBLEM_FOUND)
    status = await_status(
        ann, "the ring has noticed the loss", lambda item: item["checks"][0]["kind"] == "data host"
    )
    assert status["checks"][0]["command"] == f"stead restore --host {copy_host}"
    assert {loss["copy"] for loss in status["data_at_risk"]} == {copy_host}


def test_upgrade_keeps_copy_host_without_restarting_database(ann, lab):
    first, second = lab.boot(2)
    old = OldLaptop(lab, build_released(PREVIOUS), ann.home)
    create_with_default_schedule(old)
    old.stead("up", *format_host_options([first, second]), "--database=postgresql")
    old.commit()
    old.stead("backup")
    started_at = run_sql(old, first, "SELECT pg_postmaster_start_time()")

    ann.folder = old.folder
    ann.stead("up", "--yes")
    await_protection(ann, lab, first, second)
    assert run_sql(ann, first, "SELECT pg_postmaster_start_time()") == started_at
    assert not any(has_archiver(lab, host) for host in (first, second))

    # A host with data files of its own cannot be purged.
    lab.run_checked(second, "touch /hab/svc/greeter/data/jobs.sqlite3")
    ann.stead("host", "remove", second, "--purge", "--yes", code=Exit.CONFLICT)
    lab.run_checked(second, "rm /hab/svc/greeter/data/jobs.sqlite3")
    # Without a copy host, the possible data loss has no bound.
    ann.stead("host", "remove", second, "--purge", "--yes")
    status = ann.json("status")
    assert ("copy", "at risk") in {(check["kind"], check["result"]) for check in status["checks"]}
    assert {loss["loss_s"] for loss in status["data_at_risk"]} == {None}
    # Disabling backups ends the archiving.
    assert lab.run(first, FIND_RECEIVER).stdout
    ann.commit("stead.toml", "healthy-for", 'backup-at = "never"\nhealthy-for')
    ann.stead("up", "--yes")
    until("the receiver has exited", lambda: not lab.run(first, FIND_RECEIVER).stdout)
