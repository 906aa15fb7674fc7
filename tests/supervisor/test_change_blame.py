"""Tests that a change is not rolled back for unrelated faults or confused with concurrent commands.

`fleet` is a simulated cluster. Its sample service fails on the value "wrong" and is delayed by
"slow". A secret's readers are the hosts that can decrypt it, and its fallback is the previous value
that a rollback restores. Hosts take turns to restart so that the group stays available.

Exit codes: 6 is a conflict, 7 is a timeout, and 11 is a failed service.
"""

import asyncio
import json
from types import SimpleNamespace

import pytest

from steadlib.errors import ErrorCode, UnavailableError
from supervisor.api.commands import table
from supervisor.cli.backup import transfer
from supervisor.model.host_file.entries import EntryId, EntryKind
from supervisor.model.secrets import sealed
from supervisor.service.quarantine import list_quarantines
from tests.support.errors import assert_error
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.sim.fleet.change_outcomes import (
    GROUP,
    VALIDATING_HOOKS,
    read_secret,
    set_secret,
    start_group,
    upload,
)
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.operator import SECRET_RULES
from tests.support.sim.fleet.service import CRASHES, PACKAGE
from tests.support.supervisor.simulated_programs import Program, fails

pytestmark = pytest.mark.simulation


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.argv", ["stead", "--json"])  # Print errors as JSON.
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def send_later(host, delay_s, command, **fields):
    """Schedule a command to reach the host after `delay_s` seconds."""

    async def send():
        await asyncio.sleep(delay_s)
        await table.dispatch_request(host.internals, {"command": command, **fields}, lambda _: None)

    return host.loops[-1].create_task(send())


def get_fallback(host):
    return sealed.get_stored_secret(host.internals.records, GROUP, "password").fallback


def list_files(host):
    """Return the names of the group's files. `upload` stores a file named "x"."""
    return [row["name"] for row in host.send_command("file list", group=GROUP)["rows"]]


def test_failure_of_previously_stopped_member_does_not_undo_secret_rotation(fleet):
    a, b, _ = start_group(fleet, 3)
    b.send_command("stop", name="web")
    assert set_secret(a, "second").returncode == 0
    b.stub_hook("web", "run", fails(1))
    b.send_command("start", name="web", wait_s=0)
    fleet.wait(15)
    assert read_secret(a) == "second"


def test_invalid_secret_fails_and_valid_replacement_waits_for_recovery(fleet):
    (host,) = start_group(fleet, 1)
    # The default is invalid too, so that the start cannot fall back to it.
    schema = {
        "additionalProperties": True,
        "properties": {"password": {"type": "string", "minLength": 5}},
    }
    release = fleet.publish(
        "t/web/2", VALIDATING_HOOKS | {"config.schema.json": json.dumps(schema)}
    )
    fleet.until_serving(release=release)
    fleet.wait(20)
    assert set_secret(host, "wrong", "--revoke-old").returncode == 11
    # This value is shorter than the schema allows.
    assert set_secret(host, "tiny").returncode == 11
    assert set_secret(host, "right").returncode == 0
    assert host.serves(password="right")


def test_a_member_that_waits_for_a_bind_receives_a_secret_later(fleet):
    (host,) = start_group(fleet, 1, "none")
    host.load(fleet.publish("t/db/1"))
    host.load("t/web", force=True, binds=["db:db.default"])
    fleet.wait(20)
    host.send_command("stop", name="db")
    host.send_command("stop", name="web")
    host.send_command("start", name="web", wait_s=0)
    fleet.wait(5)
    assert host.service_status("web")["state"] == "waiting"
    assert set_secret(host, "second", "--wait", "5").returncode == 0


@pytest.mark.parametrize("grant_method", ["for", "add", "rule"])
def test_secret_rollback_never_revokes_access_of_new_reader(fleet, grant_method):
    """h2 becomes a reader while the new value is about to fail on h1.

    If a rule grants the access, h2 can also read the previous value, so the rollback happens. After
    `--for` or `add`, a rollback would lock h2 out, so the new value stays.
    """
    (a,) = start_group(fleet, 1, "none")
    if grant_method == "rule":
        a.send_command("config secret-readers", group=GROUP, rules=SECRET_RULES)
    b = fleet.add_host(load=False)
    fleet.wait(5)
    a.stub_hook("web", "init", Program(code=1, after_s=25), Program())
    set_secret(a, "second", "--no-wait", "--for", "h1,h2" if grant_method == "for" else "h1")
    if grant_method == "add":
        a.send_command("config secret-readers", group=GROUP, add=["h2"])
    b.stub_hook("web", "run", fails(1))
    b.load("t/web", wait_s=0)
    fleet.wait(20)
    assert read_secret(b) == "second"
    fleet.wait(70)
    assert read_secret(a) == read_secret(b) == ("initial" if grant_method == "rule" else "second")


def test_failed_secret_is_not_kept_as_fallback(fleet):
    (host,) = start_group(fleet, 1)
    assert set_secret(host, "wrong", "--revoke-old").returncode == 11
    assert set_secret(host, "third").returncode == 0
    assert get_fallback(host) is None


def test_secret_known_to_removed_reader_is_not_kept_as_fallback(fleet):
    a, b = start_group(fleet)
    b.send_command("unload", name="web")
    a.send_command("config secret-readers", group=GROUP, remove=["h2"])
    assert set_secret(a, "second").returncode == 0
    assert get_fallback(a) is None
    assert set_secret(a, "third").returncode == 0
    assert get_fallback(a) is not None


@pytest.mark.parametrize("is_locked", [False, True])
def test_revocation_wins_over_concurrent_rollback(fleet, tmp_path, monkeypatch, is_locked):
    """In a locked ring (cluster), changes must be signed by an operator."""
    (member,) = start_group(fleet, 1)
    operator = fleet.add_host(load=False)
    fleet.wait(5)
    if is_locked:
        people = OperatorAccounts(tmp_path / "people", monkeypatch)
        assert (
            member.stead(
                "ring", "lock", people.write_file("ann", extra="permitted-hosts *")
            ).returncode
            == 0
        )
    set_secret(member, "second", "--no-wait")
    fleet.until("the new secret is in use", lambda: member.serves(password="second"))
    fleet.wait(2)
    fleet.isolate(operator)
    assert set_secret(operator, "third", "--revoke-old", "--no-wait").returncode == 0
    member.exit("web", code=1)
    fleet.until("the secret is rolled back", lambda: read_secret(member) == "initial", within_s=5)
    fleet.heal()
    fleet.until("the revocation takes effect", lambda: member.serves(password="third"))
    assert get_fallback(member) is None


def test_a_file_is_not_blamed_for_a_start_that_was_hanging(fleet):
    (host,) = start_group(fleet, 1, "none")
    host.stub_hook("web", "probe", fails(1))
    host.send_command("restart", name="web", wait_s=0)
    fleet.wait(10)
    upload(host, "right", "--no-wait")
    fleet.wait(70)
    assert host.service_status("web")["failures"]
    assert list_files(host) == ["x"]


def test_a_file_is_not_blamed_for_a_worker_that_was_crashing(fleet):
    files = VALIDATING_HOOKS | {
        "service.toml": PACKAGE["service.toml"] + "[process.worker]\n",
        "hooks/process-worker": "#!/bin/sh\nsleep 100000\n",
    }
    (host,) = start_group(fleet, 1, "none", files)
    (worker,) = host.internals.services["web"].processes.values()
    host.exit(worker.name, code=1)
    fleet.wait(3)
    upload(host, "right", "--no-wait")
    fleet.wait(2)
    host.exit(worker.name, code=1)
    fleet.wait(5)
    assert list_files(host) == ["x"]


@pytest.mark.parametrize("outage_s", [0, 60])
def test_the_survivor_of_two_hosts_receives_files_without_restarting(fleet, outage_s):
    a, b = start_group(fleet)
    process = a.process()
    b.power_off()
    fleet.wait(outage_s)
    set_secret(a, "second", "--no-wait")  # This restart must keep waiting for its turn.
    assert upload(a, "right").returncode == 0
    assert (a.root.service("web") / "files/x").read_text() == "right"
    assert a.process() is process


@pytest.mark.parametrize(("body", "code"), [(b'word = "right"', 6), (b"port = 81", 0)])
def test_a_configuration_is_superseded_only_if_its_values_are_replaced(fleet, body, code):
    """A concurrent change to `word` is a conflict, whereas a change to another key is not."""
    (host,) = start_group(fleet, 1, "none")
    send_later(host, 5, "config apply", group=GROUP, body=body, wait_s=0)
    assert host.stead("config", "apply", GROUP, "word=slow").returncode == code


def test_a_concurrent_removal_replaces_an_upload(fleet):
    a, b = start_group(fleet, 2, "none")
    send_later(b, 5, "file remove", group=GROUP, name="x")
    assert_error(upload(a, "slow"), "change_superseded")


def test_a_restore_continues_only_if_the_file_was_stored(monkeypatch):
    """The first error means stored but unconfirmed, and the second means never stored."""
    codes = iter([ErrorCode.CHANGE_UNCONFIRMED, ErrorCode.SUPERVISOR_NOT_RUNNING])

    def send(*_):
        raise UnavailableError("file", "timed out", error_code=next(codes))

    monkeypatch.setattr(transfer, "send", send)
    restoration = SimpleNamespace(entry_id=EntryId(EntryKind.FILE, GROUP, "x"), value=b"")
    transfer.restore(None, restoration)
    with pytest.raises(UnavailableError):
        transfer.restore(None, restoration)


@pytest.mark.parametrize("command", ["abort", "rollback", "restore"])
def test_a_deliberate_rollback_passes_the_status_check(fleet, command):
    (host,) = start_group(fleet, 1)
    fleet.wait(120)
    release = fleet.publish("t/web/2", VALIDATING_HOOKS, channel="unstable")
    host.stead("rollout", "start", GROUP, "--release", release)
    fleet.until_serving(release=release)
    fleet.wait(0 if command == "abort" else 20)
    options = ("--at", "100s", "--yes") if command == "restore" else ()
    result = host.stead("rollout", command, GROUP, *options, "--wait", "120")
    assert result.returncode == 0, result.stderr
    fleet.wait(70)
    service = host.internals.services["web"]
    assert [str(entry.release) for entry in list_quarantines(service)] == [release]
    assert host.stead("svc", "status", "--check").returncode == 0


def test_a_quarantine_does_not_hide_the_latest_update_message(fleet):
    (host,) = start_group(fleet, 1)
    release = fleet.publish("t/web/2", CRASHES, channel="unstable")
    host.stead("rollout", "start", GROUP, "--release", release, "--wait", "120")
    fleet.wait(70)
    row = host.service_status("web")
    assert row["update"] == host.internals.services["web"].records.update_message
    assert release in row["quarantine_reason"]


def test_a_restart_is_validated_again_when_its_turn_begins(fleet):
    """The service is stopped while its restart waits for the other host to give up the turn."""
    a, b = start_group(fleet)
    b.send_command("reserve turns", wait_s=30)
    send_later(a, 5, "stop", name="web", wait_s=0)
    assert a.stead("svc", "restart", "web", "--in-turn").returncode == 6


def test_restart_does_not_release_turn_reserved_for_reboot(fleet):
    a, b = start_group(fleet)
    a.send_command("reserve turns", wait_s=30)
    assert a.stead("svc", "restart", "web", "--in-turn").returncode == 0
    process = b.process()
    assert b.stead("svc", "restart", "web", "--in-turn", "--wait", "20").returncode == 7
    assert b.process() is process
