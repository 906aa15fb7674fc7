"""DESCRIBE ME."""

from __future__ import annotations

import json
from pathlib import Path

from tests.support.lab.deployments import DOMAIN, QUICK
from tests.support.lab.lab import Lab
from tests.support.lab.laptop import Laptop, naming
from tests.support.lab.old_release import OldLaptop, run_sql

DATABASE = 'database = "postgresql"\n'
# This prints the arguments of the form ADDRESS:PORT that accept a connection.
CONNECT = (
    'for target; do (timeout 3 bash -c ": </dev/tcp/${target/://}" && echo $target) & done; wait'
)
# This prints the services whose directories, the users whose processes, and the secrets it finds.
SEARCH = r"""
ls /hab/svc
stat -c %U /proc/[0-9]* 2>/dev/null | sed s/^hab-//
grep -rhoas 'secret-o[f]-[a-z-]*\|PRIVATE KE[Y]' /hab/svc /hab/sup /hab/projects /tmp \
  /proc/[0-9]*/environ /proc/[0-9]*/cmdline
"""


def run_as(lab: Lab, host: str, service: str, script: str, *arguments: str) -> list[str]:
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


def deploy_released(ann: Laptop, old_release: Path, members: list[str]) -> OldLaptop:
    """Deploy a project with a secret, a file and a row, and share its directory with `ann`."""
    ann.lab.point(DOMAIN, *members)
    settings = QUICK + ("separate-data = true\n" if members[1:] else "")
    old = OldLaptop(ann.lab, old_release, ann.home).create("greeter", settings)
    old.commit("habitat/plan.toml", "overlap = true", 'overlap = true\ndata = ["app/uploads/"]')
    old.stead("up", *naming(members), f"--domain={DOMAIN}", "--database=postgresql")
    old.commit()
    old.stead("set", "API_TOKEN", given="hunter2\n")
    old.stead("run", "sh", "-c", "echo picture > uploads/a.png")
    run_sql(
        old,
        members[0],
        "CREATE TABLE orders (id serial, item text); INSERT INTO orders VALUES (1, 'tea')",
    )
    ann.folder = old.folder
    return old
