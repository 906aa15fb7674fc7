"""A second host keeps a copy of the data, and the hosts report when that stops working."""

import json
import re

import pytest

from tests.support.lab.laptop import naming
from tests.support.lab.old_release import OldLaptop, run_sql
from tests.support.release_builds import build_released
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(2400)]
ARCHIVER = "greeter-archiver"
# The test hosts have no pgrep.
FIND_RECEIVER = "grep -lx pg_receivewal /proc/[0-9]*/comm | cut -d/ -f3"


def create_with_default_schedule(laptop):
    laptop.create("greeter", 'healthy-for = "1s"\nbackup-at = "never"\n')
    laptop.commit("stead.toml", 'backup-at = "never"\n', "")


def read_state(hosts, host, name):
    return json.loads(hosts.run(host, f"cat /hab/projects/greeter/{name}.json").stdout or "{}")


def read_time(hosts, host):
    return float(hosts.run(host, "date +%s.%N").stdout)


def await_on_host(hosts, host, name, is_reached):
    def check():
        hosts.run(host, "sleep 2")
        return (state := read_state(hosts, host, name)) and is_reached(state)

    until(f"{name}.json on {host} is as expected", check, within_s=300)


def await_protection(ann, hosts, data_host, copy_host):
    """Wait for a copy and for current logs, and require that `status` agrees."""
    now_s = read_time(hosts, data_host)
    await_on_host(hosts, copy_host, "copy", lambda state: state["saved"] and not state["problem"])
    for host in (data_host, copy_host):
        await_on_host(hosts, host, "log", lambda log: log["until"] > now_s and not log["problem"])
    status = ann.json("status")
    database, files = status["data_at_risk"]
    assert database == {"data": "postgresql", "copy": copy_host, "saved_until": None, "loss_s": 2}
    assert (files["data"], files["copy"]) == ("files", copy_host)
    doubts = {check["kind"] for check in status["checks"] if check["result"] != "passed"}
    assert not doubts & {"archive", "backup", "copy"}


def list_archivers(ann):
    return [row["host"] for row in ann.json("status")["services"] if row["service"] == ARCHIVER]


def test_the_default_settings_keep_a_copy_and_report_a_dead_receiver(ann, hosts):
    first, second = hosts.boot(2)
    create_with_default_schedule(ann)
    ann.stead("up", *naming([first, second]), "--database=postgresql")
    run_sql(ann, first, "CREATE TABLE orders AS SELECT 'tea' AS item")
    await_protection(ann, hosts, first, second)
    assert re.fullmatch(r"\d+ \* \* \* \*", read_state(hosts, first, "record")["backup_at"])
    webhook, messages = hosts.webhook()
    ann.stead("notify", given=webhook)
    messages.clear()

    # The receiver dies, and fails at each restart.
    program = hosts.run(second, f"readlink /proc/$({FIND_RECEIVER})/exe").stdout.strip()
    hosts.feed(second, f"chmod -x {program} && kill -9 $({FIND_RECEIVER})", b"")
    until("an alert", lambda: messages, within_s=300)
    run_sql(ann, first, "INSERT INTO orders VALUES ('milk')")
    status = ann.json("status", code=12)
    (cause,) = (check for check in status["checks"] if check["result"] == "failed")
    assert (cause["kind"], cause["host"]) == ("archive", second)
    assert [message["data"]["command"] for message in messages] == [cause["command"]]
    assert status["data_at_risk"][0]["loss_s"] > 60
    ann.stead(*cause["command"].split()[1:])
    hosts.feed(second, f"chmod +x {program}", b"")
    await_protection(ann, hosts, first, second)

    ann.stead("down", "--yes")
    assert not hosts.run(second, FIND_RECEIVER).stdout
    stopped_at = read_time(hosts, first)
    ann.stead("backup")
    assert read_state(hosts, second, "copy")["saved"] > stopped_at
    ann.commit("stead.toml", "healthy-for", 'backup-at = "* * * * *"\nhealthy-for')
    ann.stead("up")
    await_on_host(hosts, second, "copy", lambda state: state["saved"] > state["dumped"])
    # The running archivers follow the project's traffic to other addresses.
    ann.commit("stead.toml", "healthy-for", "private-network = false\nhealthy-for")
    ann.stead("up", "--yes")
    moved_at = read_time(hosts, first)
    ann.stead("backup")
    assert read_state(hosts, second, "copy")["saved"] > moved_at
    await_protection(ann, hosts, first, second)
    assert [row["needs_log"] for row in ann.json("backup", "--list")].count(False) >= 3

    hosts.lose(first)
    status = ann.json("status", code=12)
    assert status["checks"][0]["command"] == f"stead restore --host {second}"
    assert {loss["copy"] for loss in status["data_at_risk"]} == {second}


def test_a_running_project_of_the_previous_release_gets_a_copy(ann, hosts):
    first, second = hosts.boot(2)
    old = OldLaptop(hosts, build_released("89ebd8b4"), ann.home)
    create_with_default_schedule(old)
    old.stead("up", *naming([first, second]), "--database=postgresql")
    old.commit()
    old.stead("backup")
    started_at = run_sql(old, first, "SELECT pg_postmaster_start_time()")

    ann.folder = old.folder
    ann.stead("up", "--yes")
    await_protection(ann, hosts, first, second)
    assert run_sql(ann, first, "SELECT pg_postmaster_start_time()") == started_at
    assert len(list_archivers(ann)) == 2

    ann.stead("host", "remove", second, "--purge", "--yes")
    status = ann.json("status")
    assert ("copy", "at risk") in {(check["kind"], check["result"]) for check in status["checks"]}
    assert {loss["loss_s"] for loss in status["data_at_risk"]} == {None}
    ann.commit("stead.toml", "healthy-for", 'backup-at = "never"\nhealthy-for')
    ann.stead("up", "--yes")
    assert list_archivers(ann) == []
