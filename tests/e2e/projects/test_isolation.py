"""Projects whose services are isolated from each other."""

from itertools import permutations
from pathlib import Path

import pytest

from tests.e2e.projects.test_up import DOMAIN, QUICK, deployed, pages
from tests.e2e.projects.test_upgrade import OldLaptop, read_data, run_sql
from tests.stead.project.lab import Lab
from tests.stead.project.laptop import Laptop, naming

pytestmark = [pytest.mark.slow, pytest.mark.network, pytest.mark.timeout(1400)]
ISOLATED = 'isolate = true\ndatabase = "postgresql"\n'
# This prints the arguments of the form ADDRESS:PORT that accept a connection.
CONNECT = (
    'for target; do (timeout 3 bash -c ": </dev/tcp/${target/://}" && echo $target) & done; wait'
)
# The second environment gets the next free ports.
PORTS = {
    "greeter": 8000,
    "greeter-postgresql": 5432,
    "greeter-staging": 8001,
    "greeter-staging-postgresql": 5433,
}


def run_as(lab: Lab, host: str, service: str, script: str, *arguments: str) -> list[str]:
    command = f"stead svc exec --plain {service} bash -s {' '.join(arguments)}"
    return lab.run(host, command, script).stdout.split()


def test_only_declared_connections_succeed(ann: Laptop, hosts: Lab) -> None:
    first, second = both = deployed(ann, 2, ISOLATED)
    hosts.point("staging.test", *both)
    ann.stead("up", "--env=staging", *naming(both), "--domain=staging.test")
    ann.stead("set", "API_TOKEN", given="marked-secret\n")
    assert pages(hosts, both) == pages(hosts, both, "staging.test") == {"one fine"}
    status = ann.json("status")
    assert status["problems"] == []
    assert not [warning for warning in status["warnings"] if "greeter" in warning.split(":")[1]]

    targets = {f"{hosts.address(first)}:{port}": name for name, port in PORTS.items()}
    for host, client in [*((first, name) for name in PORTS), (second, "greeter-staging")]:
        reached = {targets[target] for target in run_as(hosts, host, client, CONNECT, *targets)}
        assert reached == {client, f"{client}-postgresql"} & PORTS.keys(), (host, client)

    search = "grep -rlas 'marked-secre[t]\\|PRIVATE KE[Y]' /hab/svc /hab/sup /proc/[0-9]*/environ"
    assert run_as(hosts, first, "greeter", search)
    for client, other in permutations(PORTS, 2):
        assert not run_as(hosts, first, client, f"ls -d /hab/svc/{other}")
    assert not run_as(hosts, first, "greeter-staging", search)

    (outsider,) = hosts.boot(1)
    public = [f"{hosts.address(first)}:{port}" for port in (22, 80, 443)]
    connect = f"bash -s {' '.join([*public, *targets])}"
    assert set(hosts.run(outsider, connect, CONNECT).stdout.split()) == set(public)
    hosts.lose(first)
    hosts.switch_on(first)
    assert hosts.run(first, "stead svc status greeter --wait 120").returncode == 0
    assert set(hosts.run(outsider, connect, CONNECT).stdout.split()) == set(public)


def test_a_released_project_is_converted_and_moved(
    ann: Laptop, hosts: Lab, old_release: Path
) -> None:
    host, new_host = hosts.boot(2)
    hosts.point(DOMAIN, host)
    old = OldLaptop(hosts, old_release, ann.home).create("greeter", QUICK)
    old.commit("habitat/plan.toml", "overlap = true", 'overlap = true\ndata = ["app/uploads/"]')
    old.stead("up", f"--host={host}", f"--domain={DOMAIN}", "--database=postgresql")
    old.commit()
    old.stead("set", "API_TOKEN", given="hunter2\n")
    old.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    run_sql(
        old,
        host,
        "CREATE TABLE orders (id serial, item text); INSERT INTO orders VALUES (1, 'tea')",
    )
    ann.folder = old.folder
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

    ann.commit("stead.toml", "isolate = true\n", "\n")
    ann.stead("up", "--yes")
    assert ann.run("run", "id", "-un").stdout == "hab-greeter\n"
    ann.commit("stead.toml", "healthy-for", "isolate = false\nhealthy-for")
    ann.stead("up", "--yes")
    assert ann.run("run", "sh", "-c", "touch uploads/a.png && id -un").stdout == "hab\n"
    assert read_data(ann, new_host) == ["hunter2", "later", "tea"]
