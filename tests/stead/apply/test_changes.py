"""One edit of a fleet file is one change. The tests run `stead apply` on a simulated fleet."""

import json
from itertools import pairwise

import pytest

from hart.keys.format import generate_signing_pair
from supervisor.cluster.rollout.driver import AFTERMATH_S
from supervisor.fleet.core.status_types import Checkout
from supervisor.fleet.messages import PublishFleet
from supervisor.service.balancers.registrar import BALANCER_POLL_S
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.fleet import BALANCER, simulated_fleet
from tests.support.sim.fleet.fleet_files import apply, plan
from tests.support.sim.fleet.service import CRASHES, DEFAULTS, extend_config
from tests.support.sim.fleet.tiers import build_file, build_tiers, declare, fleet, serves
from tests.support.supervisor.simulated_holder import write_log
from tests.support.supervisor.simulated_programs import Program, fails

__all__ = ["fleet"]  # Fixtures.

pytestmark = pytest.mark.simulation
NEEDS_LEVEL = {
    "config.schema.json": json.dumps({"additionalProperties": True, "required": ["level"]})
}


def list_starts(fleet, since):
    return [(process.service, process.config["word"]) for process in fleet.processes[since:]]


def crash_starts(fleet, name, word):
    """Crash the service's future processes that have this word."""

    def examine(process):
        if (process.service, process.config["word"]) == (name, word):
            host = next(host for host in fleet.hosts if host.name == process.host)
            fleet.world.after(0.5, lambda: process.ended_at or host.exit(name, code=1))

    fleet.on_start.append(examine)


def read_config(fleet, name):
    return json.loads(run(fleet.hosts[0], "config", "show", f"{name}.default", "--json"))


@pytest.mark.parametrize("strategy", ["none", "rolling", "at-once"])
def test_a_channels_release_comes_with_its_setting_and_leaves_with_it(fleet, strategy):
    settings = f'update_strategy = "{strategy}"'
    before = build_file(declare("web", 'word = "old"', settings=settings))
    after = build_file(declare("web", 'word = "new"\nlevel = 1', settings=settings))
    apply(fleet, before)
    old, new = fleet.processes[0].config["release"], fleet.publish("t/web/2", NEEDS_LEVEL)
    fleet.wait(90)
    count = len(fleet.processes)
    apply(fleet, after)
    chosen = old if strategy == "none" else new
    assert serves(fleet, "web", release=chosen, word="new")
    apply(fleet, before)
    fleet.wait(90)
    started = [(item.config["release"], item.config["word"]) for item in fleet.processes[count:]]
    assert started == [(chosen, "new")] * 2 + [(old, "old")] * 2


def test_groups_change_in_the_order_of_their_binds_and_revert_in_the_other(fleet):
    before, after = build_tiers("d1", 'word = "w1"'), build_tiers("d2", 'word = "w2"')
    apply(fleet, before)
    count = len(fleet.processes)
    apply(fleet, after)
    changed_count = len(fleet.processes)
    apply(fleet, before)
    starts = list_starts(fleet, count)
    assert starts.index(("db", "d2")) < starts.index(("web", "w2"))
    reverted = list_starts(fleet, changed_count)
    assert reverted.index(("web", "w1")) < reverted.index(("db", "d1"))
    assert serves(fleet, "db", word="d1")
    assert serves(fleet, "web", word="w1")


def test_a_failed_change_is_held_while_other_edits_apply(fleet):
    apply(fleet, build_tiers("d1", 'word = "w1"', declare("cache", 'word = "c1"')))
    apply(fleet, build_tiers("d2", "crash = true", declare("cache", 'word = "c1"')), code=11)
    assert serves(fleet, "db", word="d1")
    count = len(fleet.processes)
    unrelated = build_tiers("d2", "crash = true", declare("cache", 'word = "c2"'))
    apply(fleet, unrelated, code=11)
    apply(fleet, unrelated, "--wait", "0", code=11)
    assert list_starts(fleet, count) == [("cache", "c2")] * 2
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 12
    apply(fleet, unrelated, "--retry", code=11)
    assert ("db", "d2") in list_starts(fleet, count)
    apply(fleet, build_tiers("d2", 'word = "w2"', declare("cache", 'word = "c2"')))
    assert serves(fleet, "db", word="d2")
    assert fleet.hosts[0].stead("fleet", "status", "--check").returncode == 0


def test_a_group_whose_old_release_no_longer_starts_stays_and_is_named(fleet):
    apply(fleet, build_tiers("d1", 'word = "w1"'))
    crash_starts(fleet, "db", "d1")
    result = apply(fleet, build_tiers("d2", "crash = true"), code=11)
    assert serves(fleet, "db", word="d2")
    assert serves(fleet, "web", word="w1")
    assert "db.default" in result.stderr.partition("error:")[2]


def test_a_freeze_and_an_approval_delay_a_version_in_the_file(fleet):
    host, options = fleet.hosts[0], {"settings": 'update_strategy = "rolling"'}
    options["policy"] = "approve = true"
    apply(fleet, build_file(declare("web", **options)))
    release, count = fleet.publish("t/web/2", channel="unstable"), len(fleet.processes)
    pinned = build_file(declare("web", ident=release, **options))
    run(host, "rollout", "freeze", "web.default")
    apply(fleet, pinned, code=7)
    run(host, "rollout", "unfreeze", "web.default")
    apply(fleet, pinned, code=7)
    assert len(fleet.processes) == count
    run(host, "rollout", "resume", "web.default")
    apply(fleet, pinned)
    assert serves(fleet, "web", release=release)
    assert release in run(host, "rollout", "history", "web.default")


def test_a_deleted_table_takes_its_keys_and_leaves_the_others(fleet):
    apply(fleet, build_file(declare("web", 'word = "declared"')))
    run(fleet.hosts[0], "config", "apply", "web.default", "stubborn=false", "note=manual")
    apply(fleet, build_file(declare("web")))
    assert serves(fleet, "web", word="first")
    assert "manual" in json.dumps(read_config(fleet, "web"))
    apply(fleet, build_file(declare("web")), "--dry-run")


def test_the_table_of_a_service_that_was_loaded_by_hand_is_applied_and_removed(fleet):
    fleet.load("t/web")
    fleet.until_serving()
    without_table = build_file(declare("db"))
    apply(fleet, without_table + '[config."web.default"]\nword = "declared"\n')
    assert serves(fleet, "web", word="declared")
    apply(fleet, without_table)
    assert serves(fleet, "web", word="first")
    apply(fleet, without_table, "--dry-run")


def test_a_renamed_service_frees_its_port_first_and_its_data_stays_behind(fleet):
    apply(fleet, build_file(declare("web")))
    renamed = build_file(declare("site", ident="t/web"))
    assert "site" in plan(fleet, renamed)["stop web"]["because"]
    apply(fleet, renamed, "--yes")
    for host in fleet.hosts:
        old, new = (item for item in fleet.processes if item.host == host.name)
        assert old.ended_at <= new.started_at


def test_a_failed_change_keeps_what_it_removes_and_what_it_adds(fleet):
    apply(fleet, build_file(declare("web"), declare("db")))
    bad = fleet.publish("t/web/2", CRASHES, channel="unstable")
    apply(fleet, build_file(declare("web", ident=bad), declare("cache")), "--yes", code=11)
    assert all(serves(fleet, name) for name in ("web", "db", "cache"))
    apply(fleet, build_file(declare("web"), declare("cache")), "--yes")
    assert not any(host.process("db") for host in fleet.hosts)


def test_a_failed_migration_names_its_cause_and_a_log_that_has_its_output(fleet):
    apply(fleet, build_file(declare("web")))
    bad = fleet.publish("t/web/2", {"hooks/release": "#!/bin/sh\n"}, channel="unstable")
    for host in fleet.hosts:
        host.stub_hook("web", "release", fails(1, "db.errors.NoColumn: price\nHINT: add it"))
    result = apply(fleet, build_file(declare("web", ident=bad)), code=11)
    assert "db.errors.NoColumn: price" in result.stderr
    assert "stead logs web --failed" in result.stderr
    assert "next: stead logs web" in result.stderr
    logs = [host.stead("svc", "logs", "web", "--failed").stdout for host in fleet.hosts]
    assert "HINT: add it" in "".join(logs)


def test_a_rollout_is_attributed_to_the_deployer_behind_the_login(fleet, monkeypatch):
    apply(fleet, build_file(declare("web", 'word = "old"')))
    checkout = Checkout(by="Ann", commit="a" * 40, committed_at=0, dirty=False, file_hash="b" * 64)
    monkeypatch.setattr("supervisor.client.sending.get_login_name", lambda: "root")
    monkeypatch.setattr(
        "stead.apply.executor.PublishFleet",
        lambda **fields: PublishFleet(**fields | {"checkout": checkout}),
    )
    apply(fleet, build_file(declare("web", 'word = "new"')))
    assert fleet.hosts[0].send_command("deploy status", group="web.default")["by"] == "Ann@fleet"


def test_a_change_that_failed_for_a_passing_reason_succeeds_only_with_a_retry(fleet):
    apply(fleet, build_file(declare("web", 'word = "old"')))
    edited = build_file(declare("web", 'word = "new"'))
    crash_starts(fleet, "web", "new")
    apply(fleet, edited, code=11)
    fleet.on_start.clear()
    apply(fleet, edited, code=11)
    apply(fleet, edited, "--retry")
    assert serves(fleet, "web", word="new")


def test_configurations_that_exceed_one_request_are_applied(fleet):
    names = [f"part{number}" for number in range(4)]
    services = [
        declare(name, f'port = {6000 + index}\ntext = "{name * 11_000}"', ident="t/web")
        for index, name in enumerate(names)
    ]
    apply(fleet, build_file(*services))
    assert all(serves(fleet, name) for name in names)


def test_an_at_once_service_stays_on_the_release_that_a_revert_has_restored(fleet):
    settings = 'update_strategy = "at-once"'
    before = build_file(declare("web", "", settings=settings))
    apply(fleet, before)
    old = fleet.processes[0].config["release"]
    new = fleet.publish("t/web/2", {"default.toml": DEFAULTS + "level = 0\n"})
    apply(fleet, build_file(declare("web", "level = 1", settings=settings)))
    assert serves(fleet, "web", release=new)
    apply(fleet, before)
    fleet.wait(150)
    assert serves(fleet, "web", release=old)


def test_unpinning_a_promoted_hotfix_never_starts_the_former_release(fleet):
    settings = 'update_strategy = "rolling"'
    before = build_file(declare("web", "", settings=settings))
    apply(fleet, before)
    hotfix = fleet.publish("t/web/2", channel="unstable")
    apply(fleet, build_file(declare("web", "", settings=settings, ident=hotfix)))
    fleet.publish("t/web/2")
    count = len(fleet.processes)
    apply(fleet, before)
    fleet.wait(150)
    assert serves(fleet, "web", release=hotfix)
    assert {process.config["release"] for process in fleet.processes[count:]} <= {hotfix}


def test_a_job_that_a_host_has_never_run_follows_each_edit(fleet):
    for word, period in (("a", "1h"), ("b", "2h"), ("c", "2h")):
        settings = f'every = "{period}"\njobs = "once"'
        apply(fleet, build_file(declare("web", f'word = "{word}"', settings=settings)))


def test_removing_the_last_key_of_an_origin_in_use_needs_confirmation(fleet):
    key = json.dumps(generate_signing_pair("t", "20260101000000").public.text())
    text = build_file(declare("web"))
    apply(fleet, f"[fleet]\norigin_keys = [{key}]\n{text}")
    apply(fleet, text, code=6)


def test_a_rollout_continues_without_a_lost_host_once_its_successor_serves(fleet):
    first, lost = fleet.hosts
    apply(fleet, build_file(declare("web", 'word = "old"')))
    successor = fleet.add_host()
    lost.power_off()
    fleet.wait(60)
    edited, old = build_file(declare("web", 'word = "new"')), first.process()
    apply(fleet, edited, code=7)
    apply(fleet, edited.replace("h2 =", "h3 ="), "--yes")
    first_start = next(item for item in fleet.processes if item.host == "h3")
    assert old.ended_at > first_start.started_at + 2
    assert first.serves(word="new")
    assert successor.serves(word="new")


def test_a_rollout_does_not_wait_for_a_load_balancer_that_it_removes(fleet):
    apply(fleet, build_file(declare("web", settings=f'load_balancers = ["{BALANCER}"]')))
    fleet.aws.outages.add("elbv2")
    fleet.wait(BALANCER_POLL_S + 60)
    other_option = f'load_balancers = ["{BALANCER},drain=5"]'
    apply(fleet, build_file(declare("web", settings=other_option)), code=7)
    assert [str(item) for item in fleet.hosts[0].internals.specs.require("web").load_balancers] == [
        BALANCER
    ]

    apply(fleet, build_file(declare("web")))


def test_the_wait_includes_a_host_that_catches_up_after_the_rollout(fleet):
    plan = "overlap = true\n[health]\nexec = 'true'\n"
    fleet.publish("t/web/2", {"service.toml": plan})
    old = build_file(declare("web", 'word = "old"', settings="warm_up = 10"))
    new = old.replace('"old"', '"new"').replace('"2s"', '"20s"')
    apply(fleet, old)
    late = fleet.hosts[1]
    late.boot_s = 8
    late.reboot()
    fleet.until("the host is off", lambda: not late.is_powered)
    apply(fleet, new, "--wait=0")
    fleet.until("the host is up", lambda: late.is_up)

    apply(fleet, new)

    assert late.serves(word="new")
    assert late.internals.services["web"].overlap.serving_old_run is None


def test_the_hosts_of_a_new_service_run_its_release_hook_one_after_another(fleet):
    fleet.publish("t/web/2", {"hooks/release": "#!/bin/sh\nsleep 10\n"})
    starts = []
    fleet.on_start.append(lambda _: starts.append(fleet.now))
    apply(fleet, build_file(declare("web")))
    first, second = starts
    assert second - first >= 9


def test_the_revert_of_a_rollout_whose_host_never_gets_ready_succeeds(fleet):
    good = build_file(declare("web", 'word = "old"'))
    apply(fleet, good)
    for host in fleet.hosts:
        host.stub_hook("web", "probe", fails(1))
    apply(fleet, good.replace('"old"', '"new"'), "--wait=0")
    fleet.until("a host has the new word", lambda: fleet.processes[-1].config["word"] == "new")

    def repair(process):
        for host in fleet.hosts:
            host.stub_hook("web", "probe", Program())

    fleet.on_start.append(repair)
    apply(fleet, good)
    assert serves(fleet, "web", word="old")


def test_clients_follow_each_change_of_a_port_in_turns_before_the_command_ends(fleet):
    ports = "{{#each bind.db.members}}{{cfg.port}} {{/each}}"
    fleet.publish("t/web/2", extend_config(ports=ports))
    web = declare("web", settings='binds = ["db:db.default"]')
    for port in range(7000, 7004):
        count = len(fleet.processes)
        apply(fleet, build_file(declare("db", f"port = {port}"), web))
        assert serves(fleet, "web", ports=f"{port} {port} ")
        starts = [item.started_at for item in fleet.processes[count:] if item.service == "web"]
        assert port == 7000 or all(later - at > 2 for at, later in pairwise(starts))


def test_a_rollout_leaves_every_client_an_address_that_serves(fleet):
    ports = "{{#each bind.db.members}}{{cfg.port}} {{/each}}"
    fleet.publish("t/web/2", extend_config(ports=ports))
    slow_web = declare("web", settings='binds = ["db:db.default"]').replace('"2s"', '"20s"')
    apply(fleet, build_file(declare("db", "port = 7000"), slow_web))
    fleet.wait(30)
    known_at_last_stop = []

    def record(process):
        if process.service == "db":
            clients = filter(None, (host.process("web") for host in fleet.hosts))
            known_at_last_stop[:] = [client.config["ports"].split() for client in clients]

    fleet.on_stop.append(record)
    apply(fleet, build_file(declare("db", 'port = 7001\nword = "new"'), slow_web))
    assert ["7001" in known for known in known_at_last_stop] == [True, True]


def test_a_service_that_loses_its_topology_has_no_leader_until_that_is_reverted(fleet):
    def count_leaders():
        leases = {host.internals.census.leaders.get("db.default") for host in fleet.hosts}
        return len(leases - {None})

    with_leader = build_file(declare("db", settings='topology = "leader"'))
    for text, count in ((with_leader, 1), (build_file(declare("db")), 0), (with_leader, 1)):
        apply(fleet, text, "--yes")
        fleet.wait(AFTERMATH_S + 30)
        assert (count_leaders(), serves(fleet, "db")) == (count, True)
        apply(fleet, text, "--dry-run")


def test_a_service_that_returns_in_a_failed_change_never_gets_its_old_settings(fleet):
    apply(fleet, build_file(declare("db"), declare("cache", 'word = "old"')))
    apply(fleet, build_file(declare("db")), "--yes")
    fleet.wait(30)
    apply(
        fleet, build_file(declare("db", "crash = true"), declare("cache", 'word = "new"')), code=11
    )
    assert serves(fleet, "cache", word="new")


def test_the_wait_ends_soon_if_a_new_service_with_a_leader_keeps_crashing(fleet):
    db = declare("db", "crash = true", settings='topology = "leader"', policy='deadline = "30s"')
    started_at = fleet.now
    apply(fleet, build_file(db, declare("web", settings='binds = ["db:db.default"]')), code=11)
    assert fleet.now - started_at < 120


def test_a_jobs_release_comes_with_its_setting_and_leaves_with_it(fleet):
    def run_with(config):
        settings = 'every = "10s"\njobs = "each-host"'
        apply(fleet, build_file(declare("web", config, settings=settings)))
        fleet.wait(25)
        return {host.internals.services["web"].release.version for host in fleet.hosts}

    def finish_soon(process):
        host = next(host for host in fleet.hosts if host.name == process.host)
        fleet.world.after(0.5, lambda: process.ended_at or host.exit("web", code=0))

    fleet.on_start.append(finish_soon)
    schema = {"additionalProperties": True, "properties": {"level": {"enum": [0]}}}
    fleet.publish("t/web/1", {"config.schema.json": json.dumps(schema)})
    assert run_with(None) == {"1"}
    fleet.publish("t/web/2", NEEDS_LEVEL)
    assert [run_with("level = 1"), run_with(None)] == [{"2"}, {"1"}]


def test_a_renamed_service_keeps_the_value_of_its_secret(fleet):
    def build(name):
        secret = f'[secret.token]\nkeys = ["{name}.default:password"]\ngenerate = true\n'
        return build_file(declare(name, ident="t/web"), secret)

    apply(fleet, build("web"), "--yes")
    password = fleet.hosts[0].process("web").config["password"]
    apply(fleet, build("site"), "--yes")
    assert serves(fleet, "site", password=password)


def test_a_renamed_group_with_a_required_key_returns_at_once_for_a_failed_client(fleet):
    def build(group, web_config):
        db = declare("db", settings=f'group = "{group}"') + f'[config."db.{group}"]\nlevel = 1\n'
        return build_file(db, declare("web", web_config, settings=f'binds = ["db:db.{group}"]'))

    fleet.publish("t/db/2", {**NEEDS_LEVEL, "default.toml": DEFAULTS.replace("8080", "5000")})
    apply(fleet, build("default", ""))
    started_at = fleet.now
    apply(fleet, build("north", "crash = true"), "--yes", code=11)
    assert fleet.now - started_at < 100
    assert serves(fleet, "web")
    assert {host.internals.services["db"].spec.group for host in fleet.hosts} == {"default"}


def build_with_database_group(group, cache_config=""):
    secret = f'keys = ["db.{group}:password", "web.default:password"]\ngenerate = true\n'
    return build_file(
        declare("db", settings=f'group = "{group}"'),
        declare("web", settings=f'binds = ["db:db.{group}"]'),
        declare("cache", cache_config, settings='binds = ["db:web.default"]'),
        f"[secret.shared]\n{secret}",
    )


def test_a_bound_group_returns_from_a_failed_rename_before_its_clients(fleet):
    apply(fleet, build_with_database_group("default"), "--yes")
    apply(fleet, build_with_database_group("north", "crash = true"), "--yes", code=11)
    for host in fleet.hosts:
        db, web = (host.internals.services[name].spec for name in ("db", "web"))
        assert (db.group, web.binds[0].group) == ("default", "db.default")


def test_the_revert_of_a_groups_rename_revives_no_rotated_value(fleet):
    apply(fleet, build_with_database_group("default"), "--yes")
    apply(fleet, build_with_database_group("north"), "--yes")
    apply(fleet, build_with_database_group("north"), "--yes", "--rotate", "shared")
    password, count = fleet.hosts[0].process("web").config["password"], len(fleet.processes)
    apply(fleet, build_with_database_group("default"), "--yes")
    started = [item for item in fleet.processes[count:] if item.service == "db"]
    assert {item.config["password"] for item in started} == {password}


def test_a_bad_setting_that_comes_with_a_move_never_reaches_the_old_hosts(fleet):
    def place(host, config):
        return f'[hosts]\n{host} = ["app"]\n{"h1 = []" * (host != "h1")}\n' + declare("web", config)

    old, new = fleet.hosts
    apply(fleet, place("h1", 'word = "good"'))
    process = old.process()
    apply(fleet, place("h2", "crash = true"), "--yes", code=11)
    fleet.wait(60)
    assert old.process() is process
    assert new.serves(word="good")


def test_a_held_group_with_its_former_key_keeps_the_same_value_as_the_others(fleet):
    def build(key, config):
        keys = f'["db.default:password", "web.default:{key}"]'
        secret = f"[secret.shared]\nkeys = {keys}\ngenerate = true\n"
        return build_file(declare("db"), declare("web", config), secret)

    apply(fleet, build("password", ""), "--yes")
    apply(fleet, build("token", "crash = true"), "--yes", code=11)
    password = fleet.hosts[0].process("db").config["password"]
    apply(fleet, build("token", "crash = true"), "--yes", "--rotate", "shared", code=11)
    running = (item for item in fleet.processes if item.ended_at is None)
    assert {item.config["password"] for item in running} == {password}


def test_the_wait_lets_a_fix_reach_a_service_that_keeps_crashing(fleet):
    apply(fleet, build_tiers("d1", "crash = true"), code=11)
    fleet.wait(120)
    apply(fleet, build_tiers("d2", "crash = false").replace('"2s"', '"60s"'), "--yes")
    assert serves(fleet, "web", crash=False)


def test_the_fix_of_a_crashing_service_continues_if_another_group_fails(fleet):
    def build(web_config, cache_config):
        web = declare("web", web_config).replace('"2s"', '"60s"')
        return build_file(web, declare("cache", cache_config))

    apply(fleet, build("crash = true", "crash = true"), code=11)
    fleet.wait(120)
    result = apply(fleet, build("crash = false", 'crash = true\nword = "c2"'), "--yes", code=11)
    fleet.wait(300)
    assert serves(fleet, "web", crash=False)
    assert "web.default: rolled back" not in result.stderr
    apply(fleet, build("crash = false", "crash = false"), "--yes")


def test_the_cause_of_a_failing_start_is_shown_once_and_to_its_end(fleet):
    cause = 'database "shop" does not exist'
    output = [
        "starting " + "." * 150,
        "connecting " + "." * 150,
        f"error: {'wrapped: ' * 30}{cause}",
    ]

    def fail(process):
        host = next(host for host in fleet.hosts if host.name == process.host)
        write_log(host.root.service("web") / "logs/run.log", "\n".join(output))

    fleet.on_start.append(fail)
    crash_starts(fleet, "web", "fatal")
    result = apply(fleet, build_file(declare("web", 'word = "fatal"')), code=11)
    progress, _, error = result.stderr.partition("error: revision")
    assert cause in error
    shown = [line for line in progress.splitlines() if "wrapped" in line or "starting ." in line]
    assert [cause in line for line in shown] == [True]


def test_a_new_secret_does_not_hide_a_template_error_from_the_hosts(tmp_path):
    """The command cannot render a secret that it has yet to store, so the hosts must."""
    text = '[hosts]\nh1 = ["web"]\n[service.web]\nident = "t/web"\nroles = ["web"]\n'
    edit = '[config."web.default"]\nnote.typo.key = 1\n'
    edit += '[secret.login]\nkeys = ["web.default:password"]\ngenerate = true\n'
    with simulated_fleet(tmp_path) as fleet:
        fleet.publish(
            "t/web/1",
            extend_config(note="{{#each cfg.note}}{{sh this}}{{/each}}")
            | {"default.toml": DEFAULTS + "[note]\n"},
        )
        (host,) = fleet.add_hosts(1)
        fleet.wait(5)
        apply(fleet, text, "--yes")

        result = apply(fleet, text + edit, "--yes", "--wait=60", code=11)

        assert "config/service.json" in result.stderr
        assert len(host.start_times("web")) == 1
