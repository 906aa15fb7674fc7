"""Helpers that check which ports, processes and secrets a service on a test host can access."""

from __future__ import annotations

import json

from tests.support.lab.deployments import DOMAIN, FAST_ROLLOUT
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, format_host_options
from tests.support.lab.old_release import OldLaptop, run_sql
from tests.support.release_builds import build_released
from tests.support.released.releases import PREVIOUS

DATABASE_SETTING = 'database = "postgresql"\n'
# This script tries each ADDRESS:PORT argument, and prints those that accept a connection.
PORT_SCAN_SCRIPT = (
    'for target; do (timeout 3 bash -c ": </dev/tcp/${target/://}" && echo $target) & done; wait'
)
# This script prints the service directories, process owners and secrets that it can see.
LIST_VISIBLE_SCRIPT = r"""
ls /hab/svc
stat -c %U /proc/[0-9]* 2>/dev/null | sed s/^hab-//
grep -rhoas 'secret-o[f]-[a-z-]*\|PRIVATE KE[Y]' /hab/svc /hab/sup /hab/projects /tmp \
  /proc/[0-9]*/environ /proc/[0-9]*/cmdline
"""


def run_as(lab: Lab, host: str, service: str, script: str, *arguments: str) -> list[str]:
    """Run a Bash script with a service's user and sandbox, and return the words of its output."""
    command = f"stead svc exec --plain {service} bash -s {' '.join(arguments)}"
    return lab.run(host, command, script).stdout.split()


def list_listeners(lab: Lab, host: str) -> dict[str, str]:
    """Return the owner of each listening TCP socket of a host, by ADDRESS:PORT."""
    users = dict(
        line.split(":")[2::-2] for line in lab.run(host, "cat /etc/passwd").stdout.splitlines()
    )
    sockets = map(str.split, lab.run(host, "cat /proc/net/tcp /proc/net/tcp6").stdout.splitlines())
    tunnel = json.loads(lab.run(host, "stead svc status greeter --json").stdout)[0]["address"]
    return {
        f"{address}:{int(fields[1].partition(':')[2], 16)}": users[fields[7]]
        for fields in sockets
        if fields[3] == "0A"
        for address in (lab.address(host), tunnel)
    }


def deploy_with_old_release(laptop: Laptop, hosts: list[str]) -> OldLaptop:
    """Deploy a project with the previous release, and add a secret, a file and a database row.

    The project is not isolated, and its file does not say so. Afterwards, both laptops use one
    project directory.
    """
    laptop.lab.point_dns(DOMAIN, *hosts)
    settings = FAST_ROLLOUT + ("separate-data = true\n" if hosts[1:] else "")
    old_laptop = OldLaptop(laptop.lab, build_released(PREVIOUS), laptop.home)
    old_laptop.create("greeter", f"isolate = false\n{settings}")
    old_laptop.commit(
        "habitat/plan.toml", "overlap = true", 'overlap = true\ndata = ["app/uploads/"]'
    )
    old_laptop.stead(
        "up", *format_host_options(hosts), f"--domain={DOMAIN}", "--database=postgresql"
    )
    old_laptop.commit("stead.toml", "isolate = false\n", "")
    old_laptop.stead("set", "API_TOKEN", stdin="hunter2\n")
    old_laptop.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    run_sql(
        old_laptop,
        hosts[0],
        "CREATE TABLE orders (id serial, item text); INSERT INTO orders VALUES (1, 'tea')",
    )
    laptop.folder = old_laptop.folder
    return old_laptop
