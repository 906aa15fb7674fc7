"""Ten common failures of a simulated fleet, in which `web` binds to `db`, a group with a leader.

Each function breaks a healthy fleet of three hosts. The status is then read on h1.
"""

import tomllib
from contextlib import contextmanager
from unittest.mock import patch

from hart.toml import dumps
from supervisor.health.symptoms import disk_memory_clock_watch
from supervisor.health.symptoms.core.disk_memory_clock_rules import describe_low_disk
from tests.support.sim.fleet import patches
from tests.support.sim.fleet.data_worker import LOCATION, get_data_dir
from tests.support.sim.fleet.fleet import simulated_fleet
from tests.support.sim.fleet.fleet_files import apply
from tests.support.sim.fleet.service import DEFAULTS, PACKAGE
from tests.support.supervisor.simulated_programs import fails

FILE = """
[fleet]
name = "fleet"
depot = "https://depot.example.org"
[hosts]
h1 = ["web", "db"]
h2 = ["web", "db"]
h3 = ["web", "db"]
[service.db]
ident = "t/db"
roles = ["db"]
topology = "leader"
[service.web]
ident = "t/web"
roles = ["web"]
binds = ["db:db.default"]
"""
HEALTH_CHECK = {
    "service.toml": PACKAGE["service.toml"],
    "hooks/health-check": "#!/bin/sh\nexit 0\n",
}
FULL_MARK = "disk-is-full"  # A host whose supervisor directory has this file has no free space.


def check_disk_space(paths, *, was_low):
    if not (paths[0] / FULL_MARK).exists():
        return ""
    return describe_low_disk("/hab/sup", free=0, size=20 << 30, inodes=None, was_low=was_low)


@contextmanager
def healthy_fleet(directory):
    """Yield a fleet that has applied FILE, and whose hosts watch their simulated disks."""
    parts = tuple(
        part for part in patches.MACHINE_PARTS if part is not disk_memory_clock_watch.HostWatch
    )
    with (
        patch.object(patches, "MACHINE_PARTS", parts),
        patch.multiple(
            disk_memory_clock_watch, check_disk_space=check_disk_space, check_memory=lambda **_: ""
        ),
        simulated_fleet(directory) as fleet,
    ):
        fleet.publish("t/web/1", HEALTH_CHECK)
        fleet.publish("t/db/1", {"default.toml": DEFAULTS.replace("8080", "5432")})
        fleet.add_hosts(3)
        fleet.wait(5)
        apply(fleet, FILE, "--yes")
        yield fleet


def crash(host, service, output):
    """Make a service exit with this output, now and at each start."""
    host.stub_hook(service, "run", fails(1, output))
    host.exit(service, code=1)


def fill_disk(fleet):
    host = fleet.hosts[1]
    (host.root.sup / FULL_MARK).touch()
    crash(host, "db", 'PANIC: could not write to file "pg_wal/xlogtemp": No space left on device')


def reject_password(fleet):
    for host in fleet.hosts:
        crash(host, "web", 'FATAL: password authentication failed for user "shop"')


def declare_missing_package(fleet):
    apply(fleet, FILE + '[service.mail]\nident = "t/mail"\nroles = ["web"]', "--yes", "--wait=0")


def lose_quorum(fleet):
    for host in fleet.hosts[1:]:
        host.power_off()


def lose_host(fleet):
    fleet.hosts[2].power_off()


def crash_database(fleet):
    for host in fleet.hosts:
        crash(host, "db", 'FATAL: could not load server certificate file "server.crt"')
        host.stub_hook("web", "health-check", fails(2, "cannot connect to the database"))


def occupy_port(fleet):
    crash(fleet.hosts[2], "web", "bind() to 0.0.0.0:8080 failed: Address already in use")


def fail_health_check(fleet):
    fleet.hosts[1].stub_hook("web", "health-check", fails(2, "GET /healthz returned 503"))


def fail_backup(fleet):
    worker = fleet.data_worker
    document = tomllib.loads(FILE)
    document["fleet"] |= {"backup-to": LOCATION, "backup-at": "*/2 * * * *"}
    apply(fleet, dumps(document), "--yes")
    for host in fleet.hosts:
        (get_data_dir(host, "db") / "1").touch()
    fleet.wait(20)
    worker.problem = "403 Forbidden: the access key has expired"
    fleet.wait(120)


def lose_depot(fleet):
    fleet.depot.is_reachable = False


def list_problems(host):
    return host.send_command("fleet checked status")["problems"]
