"""Count the failed and lost writes of examples/three-tier during routine operations.

Run pytest with `-s` to see what each client saw of each operation.
"""

from pathlib import Path

import psycopg
import pytest

from tests.support.fleet.namespaces import find_namespace_obstacle
from tests.support.network_isolation import entered
from tests.support.plans.three_tier import API_GROUPS, DATABASE, start_three_tiers
from tests.support.supervisor.other_version import install_other_version

pytestmark = [
    pytest.mark.network,
    pytest.mark.timeout(3000),
    pytest.mark.skipif(bool(skip_reason := find_namespace_obstacle()), reason=skip_reason),
]

# A client sends ten writes a second. The client of `bind.database.leader` also waits for the API
# to start, which takes up to 2 s.
FAILED_WRITES_MAX = {"members": 20, "leader": 50}


def release(system, name, groups, result):
    before = {group: system.ask("deploy status", group=group)["change"] for group in groups}
    system.publish(name)

    def has_finished(group):
        status = system.ask("deploy status", group=group)
        return status["change"] != before[group] and not status["open"]

    system.until("the rollouts have finished", lambda: all(map(has_finished, groups)))
    assert {system.ask("deploy status", group=group)["result"] for group in groups} == {result}


def release_with_migration(system):
    release(system, "migration", API_GROUPS, "done")
    assert system.query("SELECT count(note) FROM orders") == [0]


def release_bad_version(system):
    release(system, "bad", API_GROUPS, "rolled back")


def add_account(system):
    processes = system.list_processes()
    system.declare_login("reports", "other", clients=())
    system.apply()
    assert system.query("SELECT 1", ("reports", "other"), "reports") == [1]
    assert system.list_processes() == processes


def rotate_password(system):
    old_login, system.login = system.login, ("shop_b", "second")
    config = system.file["config"]
    config[DATABASE]["accounts"] = {"shop_b": {"role": "shop"}}
    system.declare_login(*system.login)
    system.apply()
    for group in API_GROUPS:
        config.setdefault(group, {})["login"] = "shop_b"
    system.apply()
    config[DATABASE]["accounts"]["shop"] = {"disabled": True}
    system.apply()
    with pytest.raises(psycopg.OperationalError):
        system.query("SELECT 1", old_login)


def upgrade_stead(system):
    processes, python = system.list_processes(), install_other_version(system.base, "99.0.0")
    for number in system.hosts:
        system.run("sup", "upgrade", f"--python={python}", on=number)
    system.settle()
    assert system.list_processes() == processes


def add_host(system):
    system.add_host(3)
    system.apply()


def update_postgresql(system):
    (before,) = system.query("SHOW server_version_num")
    release(system, "minor update", [DATABASE], "done")
    assert system.query("SHOW server_version_num") == [str(int(before) + 1)]


def restart_postgresql(system):
    token = system.run("sup", "token", "create", "--role=operate")
    with entered(Path("/run/netns", system.network.space(0))):
        system.run("--on=all", "svc", "restart", "postgresql", STEAD_SUP_TOKEN=token)


def reboot_leader(system):
    leader = system.find_leader()
    assert system.hosts.pop(leader).stop() == 0
    system.settle()
    system.boot(leader)


def lose_leader(system):
    leader = system.find_leader()
    system.network.part([leader])  # Its API and worker keep writing, so its data diverges.
    system.proxies = [system.network.address(n) for n in system.hosts if n != leader]
    system.until("another member leads", lambda: system.find_leader() != leader)
    system.crash(leader)
    system.network.heal()
    system.settle()
    system.boot(leader)


UNNOTICED = dict.fromkeys(FAILED_WRITES_MAX, 0)
OPERATIONS = {
    release_with_migration: UNNOTICED,
    release_bad_version: UNNOTICED,
    add_account: UNNOTICED,
    rotate_password: UNNOTICED,
    upgrade_stead: UNNOTICED,
    update_postgresql: FAILED_WRITES_MAX,
    restart_postgresql: FAILED_WRITES_MAX,
    reboot_leader: FAILED_WRITES_MAX,
    lose_leader: {},
    add_host: UNNOTICED,
}


def test_routine_operations_lose_no_write_and_fail_few(tmp_path):
    violations = []
    with start_three_tiers(tmp_path) as system:
        for operation, limits in OPERATIONS.items():
            for client, outcome in system.measure(operation).items():
                print(f"{operation.__name__:24} {client:8} {outcome}", flush=True)
                if outcome.lost or outcome.failed > limits.get(client, outcome.sent - 1):
                    violations.append((operation.__name__, client, outcome))
        assert system.query("SELECT count(shipped_at) > 0 FROM orders") == [True]
    assert not violations
