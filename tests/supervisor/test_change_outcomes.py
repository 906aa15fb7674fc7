"""Tests that releases, configurations, files, secrets and restarts report outcomes consistently.

`fleet` is a simulated cluster. Its sample service accepts the value "right" (exit code 0), fails on
"wrong" (11), and makes the command time out on "slow" (7). A secret's readers are the hosts that
can decrypt it, and its fallback is the previous value that a rollback restores.
"""

import json
from types import SimpleNamespace

import pytest

from supervisor.cli.fleet import all_hosts
from supervisor.features.metrics.prometheus import collect_services
from supervisor.model.groups import secret_reports
from supervisor.model.secrets import sealed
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
from tests.support.sim.fleet.service import CRASHES
from tests.support.supervisor.simulated_programs import Program, fails

pytestmark = pytest.mark.simulation
EXIT_CODES = {"right": 0, "wrong": 11, "slow": 7}


@pytest.fixture
def fleet(tmp_path, monkeypatch):
    monkeypatch.setattr("sys.argv", ["stead", "--json"])  # Print errors as JSON.
    with simulated_fleet(tmp_path) as fleet:
        yield fleet


def restart_all(hosts, *options):
    """Run `stead --on all svc restart web`, with each host's control socket as the transport."""
    by_name = {host.name: host for host in hosts}
    rows = [SimpleNamespace(name=name, member=name, health="alive") for name in by_name]
    with pytest.MonkeyPatch.context() as patch:
        patch.setattr(all_hosts, "list_members", lambda _: rows)
        return all_hosts.run_on_all(
            ["svc", "restart", "web", *options],
            lambda args: by_name[args[0]].stead(*args[1:]).returncode,
            ["svc restart"],
        )


def make_change(kind, value, member, operator):
    """Change the service on `member` from the host `operator`, and return the exit code."""
    wait = ("--wait", "10" if value == "slow" else "120")
    match kind:
        case "release":
            release = member.fleet.publish(f"t/web/{value}", VALIDATING_HOOKS, channel="unstable")
            return operator.stead("rollout", "start", GROUP, "--release", release, *wait).returncode
        case "configuration":
            return operator.stead("config", "apply", GROUP, f"word={value}", *wait).returncode
        case "file":
            return upload(operator, value, *wait).returncode
        case "secret":
            return set_secret(operator, value, *wait).returncode
    (member.root.service("web") / "data/x").write_text(value)
    if operator is member:
        return member.stead("svc", "restart", "web", *wait).returncode
    return restart_all([member], *wait)


@pytest.mark.parametrize("location", ["local", "remote"])
@pytest.mark.parametrize("strategy", ["none", "at-once", "rolling"])
@pytest.mark.parametrize("kind", ["release", "configuration", "file", "secret", "restart"])
def test_the_same_situation_gives_the_same_exit_code(fleet, kind, strategy, location):
    (member,) = start_group(fleet, 1, strategy)
    operator = member if location == "local" else fleet.add_host(load=False)
    fleet.wait(5)
    codes = {}
    for value in EXIT_CODES:
        before = member.process().config if member.process() else None
        codes[value] = make_change(kind, value, member, operator)
        fleet.wait(15)
        if value == "wrong" and kind != "restart":
            assert member.serves(**before)
            assert kind != "file" or (member.root.service("web") / "files/x").read_text() == "right"
    is_refused = (kind, strategy) == ("release", "at-once")  # Each host follows its channel.
    # A refused rollout exits with 6 (conflict) for every value.
    assert codes == (dict.fromkeys(EXIT_CODES, 6) if is_refused else EXIT_CODES)


@pytest.mark.parametrize("strategy", ["none", "rolling"])
@pytest.mark.parametrize("kind", ["release", "configuration", "file", "secret"])
def test_a_crash_soon_after_the_service_is_ready_fails_the_command(fleet, kind, strategy):
    (member,) = start_group(fleet, 1, strategy)
    fleet.world.after(7, lambda: member.exit("web", code=1))
    assert make_change(kind, "right", member, member) == 11


@pytest.mark.parametrize("is_locked", [False, True])
@pytest.mark.parametrize("strategy", ["none", "rolling"])
def test_a_wrong_secret_reaches_one_member_and_is_rolled_back(
    fleet, tmp_path, monkeypatch, strategy, is_locked
):
    """In a locked ring (cluster), changes must be signed by an operator."""
    hosts = start_group(fleet, 3, strategy)
    if is_locked:
        people = OperatorAccounts(tmp_path / "people", monkeypatch)
        assert (
            hosts[0]
            .stead("ring", "lock", people.write_file("ann", extra="permitted-hosts *"))
            .returncode
            == 0
        )
    for last_good in ("initial", "second"):
        processes = [host.process() for host in hosts]
        assert_error(set_secret(hosts[0], "wrong"), "change_rolled_back")
        fleet.wait(30)
        assert all(
            host.serves(password=last_good) and read_secret(host) == last_good for host in hosts
        )
        # Only one of the three members was restarted.
        assert sum(process.ended_at is not None for process in processes) == 1
        assert set_secret(hosts[1], "second").returncode == 0
        assert all(host.serves(password="second") for host in hosts)


def test_revoked_secret_is_never_restored(fleet):
    hosts = start_group(fleet)
    assert_error(set_secret(hosts[0], "wrong", "--revoke-old"), "change_failed")
    fleet.wait(60)
    assert read_secret(hosts[0]) == "wrong"
    # The first member stays broken, and the other one is not restarted.
    assert sum(host.serves() for host in hosts) == 1
    assert set_secret(hosts[0], "right").returncode == 0
    assert all(host.serves(password="right") for host in hosts)


def test_a_rollback_skips_a_value_that_has_not_worked_yet(fleet):
    (host,) = start_group(fleet, 1)
    assert set_secret(host, "slow", "--wait", "5").returncode == 7
    assert set_secret(host, "wrong").returncode == 11
    fleet.until_serving(password="initial")


def test_a_crash_after_readiness_rolls_back_even_under_a_new_supervisor(fleet):
    (host,) = start_group(fleet, 1)
    set_secret(host, "second", "--no-wait")
    fleet.until_serving(password="second")
    host.kill_supervisor()
    fleet.wait(3)
    host.stub_hook("web", "run", fails(1))
    host.exit("web", code=1)
    fleet.until("the secret is rolled back", lambda: read_secret(host) == "initial", within_s=60)


def test_crash_after_health_check_period_keeps_new_secret(fleet):
    (host,) = start_group(fleet, 1)
    assert set_secret(host, "second").returncode == 0
    host.exit("web", code=1)
    fleet.wait(20)
    assert host.serves(password="second")


def test_a_service_that_was_already_failing_keeps_the_new_secret(fleet):
    (host,) = start_group(fleet, 1)
    host.stub_hook("web", "run", fails(1))
    host.exit("web", code=1)
    fleet.wait(20)
    assert_error(set_secret(host, "second"), "change_failed")
    assert read_secret(host) == "second"


def test_a_bad_configuration_does_not_undo_a_rotation(fleet):
    (host,) = start_group(fleet, 1, "none")
    set_secret(host, "second", "--no-wait")
    fleet.until_serving(password="second")
    assert host.stead("config", "apply", GROUP, "word=wrong").returncode == 11
    fleet.wait(30)
    assert host.serves(password="second")


def test_a_host_that_returns_late_does_not_undo_a_rotation(fleet):
    a, b = start_group(fleet)
    b.power_off()
    fleet.wait(60)
    set_secret(a, "second", "--no-wait")
    # The host returns more than ten minutes after the change.
    fleet.wait(620)
    b.stub_hook("web", "run", fails(1))
    b.power_on()
    fleet.wait(30)
    assert read_secret(a) == read_secret(b) == "second"


@pytest.mark.parametrize(
    "files",
    [
        {
            "hooks/reconfigure": '#!/bin/sh\ntest "$(cat {{pkg.svc_config_path}}/p)" = initial\n',
            "config/p": "{{cfg.password}}",
        },
        {
            "config.schema.json": json.dumps(
                {
                    "additionalProperties": True,
                    "properties": {"password": {"type": "string", "maxLength": 8}},
                }
            )
        },
        {
            "hooks/init": "#!/bin/sh\necho {{cfg.password}}\n"
            "test {{cfg.password}} = swordfish && exit 1\ntrue\n"
        },
    ],
    ids=["reload", "schema", "printed"],
)
def test_rejected_secret_is_rolled_back_without_leaking(fleet, files):
    a, b = start_group(fleet, files=files)
    result = set_secret(a, "swordfish")
    assert_error(result, "change_rolled_back")
    assert not any(
        b"swordfish" in (record.body or b"") for record in a.internals.records.iter_all()
    )
    assert "swordfish" not in result.stderr + a.log() + b.log()
    assert read_secret(a) == "initial"


def test_new_secret_can_grant_access_to_waiting_host(fleet):
    (a,) = start_group(fleet, 1, "none")
    b = fleet.add_host()
    fleet.wait(100)
    assert set_secret(a, "second", "--for", "h1,h2").returncode == 0
    fleet.until_serving(password="second")
    assert read_secret(b) == "second"


def test_removing_a_reader_drops_the_fallback_that_it_can_read(fleet):
    a, _ = start_group(fleet)
    set_secret(a, "second")
    assert sealed.get_stored_secret(a.internals.records, GROUP, "password").fallback
    a.send_command("config secret-readers", group=GROUP, remove=["h2"])
    assert not sealed.get_stored_secret(a.internals.records, GROUP, "password").fallback


def test_a_member_that_cannot_report_is_neither_awaited_nor_counted(fleet, monkeypatch):
    monkeypatch.setattr(secret_reports, "to_wire", lambda _: {})
    a, _ = start_group(fleet)
    assert_error(set_secret(a, "second", "--wait", "3600"), "change_unconfirmed")
    fleet.until_serving(password="second")


def test_a_wrong_file_reaches_one_member_of_a_rolling_group(fleet):
    hosts = start_group(fleet, 3)
    assert upload(hosts[0], "right").returncode == 0
    assert_error(upload(hosts[0], "wrong"), "change_rolled_back")
    fleet.wait(30)
    # All hosts ran the hook for the good file. One also ran it for the bad file and the revert.
    assert sorted(len(host.start_times("web", "file-updated")) for host in hosts) == [1, 1, 3]


def test_a_file_that_crashes_the_service_is_rolled_back(fleet):
    (host,) = start_group(fleet, 1, "none")
    fleet.world.after(5, lambda: host.loops[-1].call_soon(lambda: host.exit("web", code=1)))
    assert_error(upload(host, "slow"), "change_rolled_back")


def test_repeating_an_unconfirmed_upload_waits_again(fleet):
    (host,) = start_group(fleet, 1)
    assert [upload(host, "slow", "--wait", wait).returncode for wait in ("2", "2", "60")] == [
        7,
        7,
        0,
    ]


def test_a_restart_of_all_hosts_stops_at_the_first_failure(fleet):
    hosts = start_group(fleet, 3)
    assert restart_all(hosts) == 0
    processes = [host.process() for host in hosts]
    hosts[0].stub_hook("web", "run", Program(code=1, after_s=5))
    assert restart_all(hosts) == 11
    # The failed member counts against the limit of unavailable hosts, so the others must wait.
    assert restart_all(hosts[1:], "--wait", "20") == 7
    assert [host.process() for host in hosts[1:]] == processes[1:]


@pytest.mark.parametrize("strategy", ["none", "at-once", "rolling"])
def test_a_quarantine_is_reported_until_a_newer_release_succeeds(fleet, strategy):
    (host,) = start_group(fleet, 1, strategy)
    # `expected` is (the update's exit code, the status check's exit code, the metric). Release 2
    # crashes and is quarantined (not retried), so the check exits with 12. Release 3 works.
    for version, files, expected in ((2, CRASHES, (11, 12, 1)), (3, {}, (0, 0, 0))):
        release = fleet.publish(
            f"t/web/{version}", files, channel="stable" if strategy == "at-once" else "unstable"
        )
        command = (
            ("rollout", "start", GROUP, "--release")
            if strategy == "rolling"
            else ("svc", "load", "--force")
        )
        code = host.stead(*command, release, "--wait", "120").returncode
        fleet.wait(15)
        metrics = {
            metric.name: metric for metric in collect_services([host.internals.services["web"]])
        }
        gauge = metrics["stead_service_quarantined"].samples[0].value
        assert (code, host.stead("svc", "status", "--check").returncode, gauge) == expected
        assert "stead deploy" not in host.stead("rollout", "status", GROUP).stdout
