"""End-to-end tests of service isolation.

An isolated service runs as its own user. It cannot see the files and processes of other services,
and can connect only to the services that it depends on.

`lab` provides the test hosts, and `ann` is the laptop of the developer who deploys to them. The
sample application responds with its version and the variable MOOD, such as "one fine".
"""

from pathlib import Path

import pytest

from steadlib.errors import ErrorCode
from tests.support.errors import assert_error
from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT, fetch_pages
from tests.support.lab.isolation import (
    DATABASE_SETTING,
    LIST_VISIBLE_SCRIPT,
    PORT_SCAN_SCRIPT,
    deploy_with_old_release,
    list_listeners,
    run_as,
)
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Exit, Laptop, format_host_options
from tests.support.lab.old_release import read_data
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_only_declared_connections_succeed(ann: Laptop, lab: Lab, release: Path) -> None:
    """Two new projects and a staging environment share three hosts, with default settings."""
    hosts = lab.boot(3)
    bob = Laptop(lab, release, ann.home.with_name("bob"), "bob").create(
        "greeter", FAST_ROLLOUT + DATABASE_SETTING
    )
    for name in ("stead.toml", "habitat/plan.toml"):
        bob.commit(name, 'name = "greeter"', 'name = "other"')
    applications = {
        "greeter": (ann.create("greeter", FAST_ROLLOUT + DATABASE_SETTING), "production", hosts),
        "greeter-staging": (ann, "staging", hosts[1:]),
        "other": (bob, "production", [hosts[2], hosts[0]]),
    }
    for name, (laptop, environment, own_hosts) in applications.items():
        lab.point_dns(f"{name}.test", *own_hosts)
        laptop.stead(
            "up", f"--env={environment}", *format_host_options(own_hosts), f"--domain={name}.test"
        )
        laptop.stead("set", f"--env={environment}", "API_TOKEN", stdin=f"secret-of-{name}\n")
        laptop.commit()
    for name, (laptop, environment, own_hosts) in applications.items():
        assert fetch_pages(lab, own_hosts, f"{name}.test") == {"one fine"}
        status = laptop.json("status", f"--env={environment}")
        assert status["problems"] == []
        # The hosts have no cgroup controllers, and the application does not use its database.
        risks = [check for check in status["checks"] if check["result"] == "at risk"]
        assert {check["subject"] for check in risks} <= {"limits"}

    # Each service can reach only itself and its database, and sees only its own secrets.
    listeners = {
        target: user for host in hosts for target, user in list_listeners(lab, host).items()
    }
    # An isolated service runs as hab-SERVICE, so this maps each address to its service.
    ports = {target: user[4:] for target, user in listeners.items() if user.startswith("hab-")}
    ports = {target: service for target, service in ports.items() if service != "web-server"}
    for name, (_, _, own_hosts) in applications.items():
        database = f"{name}-postgresql"
        for host, client in [*((host, name) for host in own_hosts), (own_hosts[0], database)]:
            reached = {
                ports[target] for target in run_as(lab, host, client, PORT_SCAN_SCRIPT, *ports)
            }
            assert reached == {client, database}, (host, client)
            own_secrets = {f"secret-of-{name}"} if client == name else set()
            assert set(run_as(lab, host, client, LIST_VISIBLE_SCRIPT)) == {client, *own_secrets}

    # Other machines can reach only SSH, HTTP, HTTPS and the cluster's gossip port.
    (outsider,) = lab.boot(1)
    first = hosts[0]
    targets = [target for target in listeners if target.startswith(f"{lab.address(first)}:")]

    def scan() -> set[int]:
        reached = lab.run(outsider, f"bash -s {' '.join(targets)}", PORT_SCAN_SCRIPT).stdout.split()
        return {int(target.partition(":")[2]) for target in reached}

    assert scan() == {22, 80, 443, 9638}
    lab.run_checked(first, "systemctl restart nftables")  # This flushes the whole ruleset.
    until("the ports are closed again", lambda: scan() == {22, 80, 443, 9638}, interval_s=1)
    lab.power_off(first)
    lab.power_on(first)
    assert lab.run(first, "stead svc status greeter --wait 120").returncode == 0
    assert scan() == {22, 80, 443, 9638}


def test_project_from_old_release_can_be_isolated_and_moved_to_new_host(
    ann: Laptop, lab: Lab
) -> None:
    """Without isolation, all services share the user `hab`.

    `read_data` returns a secret, an uploaded file and a database row.
    """
    host, new_host = lab.boot(2)
    old = deploy_with_old_release(ann, [host])
    assert_error(ann.run("up", "--yes", "--json", code=Exit.CONFLICT), ErrorCode.MISSING_LINES)
    ann.commit("stead.toml", "healthy-for", "isolate = false\nhealthy-for")
    ann.stead("up", "--yes")
    assert ann.run("run", "id", "-un").stdout == "hab\n"
    ann.stead("backup")

    ann.commit("stead.toml", "isolate = false", "isolate = true")
    with lab.send_requests(host, DOMAIN) as responses:
        ann.stead("up", "--yes")
    assert set(responses) == {"one fine"}
    for service in ("greeter", "greeter-postgresql", "web-server"):
        assert run_as(lab, host, service, "id -un") == [f"hab-{service}"]
    assert read_data(ann, host) == ["hunter2", "picture", "tea"]
    ann.commit("stead.toml", "isolate = true\n", "\n")
    # The hosts refuse the old release, which would undo the isolation.
    old.stead("up", "--yes", code=Exit.CONFLICT)

    # The backup from before the conversion restores, and its files are writable.
    ann.stead("restore", "--yes")
    ann.stead("run", "sh", "-c", "echo later > uploads/a.png")

    # Without the setting, the project stays isolated, even if it is restored on a new host.
    ann.stead("up", "--yes")
    ann.stead("backup", f"--copy-to={ann.home / 'copy'}")
    lab.power_off(host)
    lab.run(new_host, "useradd --system shifts-the-user-ids")
    lab.point_dns(DOMAIN, new_host)
    ann.stead("restore", f"--host={new_host}", f"--from={ann.home / 'copy'}", "--yes")
    assert ann.run("run", "sh", "-c", "touch uploads/a.png && id -un").stdout == "hab-greeter\n"
    assert read_data(ann, new_host) == ["hunter2", "later", "tea"]
    assert ann.json("status")["problems"] == []
    ann.commit("stead.toml", "healthy-for", "isolate = false\nhealthy-for")
    ann.stead("up", "--yes")
    assert ann.run("run", "sh", "-c", "touch uploads/a.png && id -un").stdout == "hab\n"
    assert read_data(ann, new_host) == ["hunter2", "later", "tea"]
