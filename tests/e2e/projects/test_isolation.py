"""Projects whose services are isolated from each other."""

from pathlib import Path

import pytest

from tests.support.lab.deployments import DOMAIN, QUICK, pages
from tests.support.lab.isolation import (
    CONNECT,
    DATABASE,
    SEARCH,
    deploy_released,
    list_listeners,
    run_as,
)
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.lab.old_release import read_data
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]


def test_only_declared_connections_succeed(ann: Laptop, hosts: Lab, release: Path) -> None:
    """Two new projects with two environments each share three hosts, with default settings."""
    members = hosts.boot(3)
    bob = Laptop(hosts, release, ann.home.with_name("bob"), "bob").create(
        "greeter", QUICK + DATABASE
    )
    for name in ("stead.toml", "habitat/plan.toml"):
        bob.commit(name, 'name = "greeter"', 'name = "other"')
    applications = {
        "greeter": (ann.create("greeter", QUICK + DATABASE), "production", members),
        "greeter-staging": (ann, "staging", members[1:]),
        "other": (bob, "production", members[::-1]),
        "other-staging": (bob, "staging", members[:2]),
    }
    for name, (laptop, environment, own_hosts) in applications.items():
        hosts.point(f"{name}.test", *own_hosts)
        laptop.stead("up", f"--env={environment}", *naming(own_hosts), f"--domain={name}.test")
        laptop.stead("set", f"--env={environment}", "API_TOKEN", given=f"secret-of-{name}\n")
        laptop.commit()
    for name, (laptop, environment, own_hosts) in applications.items():
        assert pages(hosts, own_hosts, f"{name}.test") == {"one fine"}
        status = laptop.json("status", f"--env={environment}")
        assert status["problems"] == []
        # A new archiver is unverified until it has saved its first base backup.
        warnings = [warning for warning in status["warnings"] if "-archiver" not in warning]
        assert not [warning for warning in warnings if name in warning.split(":")[1]]

    listeners = {
        target: user for host in members for target, user in list_listeners(hosts, host).items()
    }
    ports = {target: user[4:] for target, user in listeners.items() if user.startswith("hab-")}
    ports = {target: service for target, service in ports.items() if service != "web-server"}
    for name, (_, _, own_hosts) in applications.items():
        database = f"{name}-postgresql"
        for host, client in [*((host, name) for host in own_hosts), (own_hosts[0], database)]:
            reached = {ports[target] for target in run_as(hosts, host, client, CONNECT, *ports)}
            assert reached == {client, database}, (host, client)
            own_secrets = {f"secret-of-{name}"} if client == name else set()
            assert set(run_as(hosts, host, client, SEARCH)) == {client, *own_secrets}

    (outsider,) = hosts.boot(1)
    first = members[0]
    targets = [target for target in listeners if target.startswith(f"{hosts.address(first)}:")]

    def scan() -> set[int]:
        reached = hosts.run(outsider, f"bash -s {' '.join(targets)}", CONNECT).stdout.split()
        return {int(target.partition(":")[2]) for target in reached}

    assert scan() == {22, 80, 443, 9638}
    hosts.feed(first, "systemctl restart nftables", b"")  # This flushes the whole ruleset.
    until("the ports are closed again", lambda: scan() == {22, 80, 443, 9638})
    hosts.lose(first)
    hosts.switch_on(first)
    assert hosts.run(first, "stead svc status greeter --wait 120").returncode == 0
    assert scan() == {22, 80, 443, 9638}


def test_a_released_project_is_converted_and_moved(
    ann: Laptop, hosts: Lab, old_release: Path
) -> None:
    host, new_host = hosts.boot(2)
    old = deploy_released(ann, old_release, [host])
    ann.stead("up", "--yes")
    assert ann.run("run", "id", "-un").stdout == "hab\n"
    ann.stead("backup")

    ann.commit("stead.toml", "healthy-for", "isolate = true\nhealthy-for")
    with hosts.requests(host, DOMAIN) as responses:
        ann.stead("up", "--yes")
    assert set(responses) == {"one fine"}
    for service in ("greeter", "greeter-postgresql", "web-server"):
        assert run_as(hosts, host, service, "id -un") == [f"hab-{service}"]
    assert read_data(ann, host) == ["hunter2", "picture", "tea"]
    ann.commit("stead.toml", "isolate = true\n", "\n")
    old.stead("up", "--yes", code=6)

    # The backup from before the conversion restores, and so does a later one on another host.
    ann.stead("restore", "--yes")
    ann.stead("run", "sh", "-c", "echo later > uploads/a.png")
    ann.stead("backup")
    hosts.run(new_host, "useradd --system shifts-the-user-ids")
    hosts.point(DOMAIN, new_host)
    ann.stead("restore", f"--host={new_host}", "--yes")
    assert read_data(ann, new_host) == ["hunter2", "later", "tea"]
    ann.stead("run", "touch", "uploads/a.png")
    assert ann.json("status")["problems"] == []

    # Without the setting, the project stays isolated, even if it is restored on a new host.
    ann.stead("up", "--yes")
    ann.stead("backup", f"--copy-to={ann.home / 'copy'}")
    hosts.lose(host, new_host)
    (new_host,) = hosts.boot(1)
    hosts.point(DOMAIN, new_host)
    ann.stead("restore", f"--host={new_host}", f"--from={ann.home / 'copy'}", "--yes")
    assert ann.run("run", "id", "-un").stdout == "hab-greeter\n"
    ann.commit("stead.toml", "healthy-for", "isolate = false\nhealthy-for")
    ann.stead("up", "--yes")
    assert ann.run("run", "sh", "-c", "touch uploads/a.png && id -un").stdout == "hab\n"
    assert read_data(ann, new_host) == ["hunter2", "later", "tea"]
