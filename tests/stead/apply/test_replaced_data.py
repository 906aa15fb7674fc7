"""Data that replaces a service's data gets the migrations of the releases that run."""

import pytest

from hart.toml import dumps
from steadlib.errors import ServiceError
from tests.support.sim.fleet import fleet_files
from tests.support.sim.fleet.commands import run
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION, get_data_dir
from tests.support.sim.fleet.fleet_files import apply, create_token
from tests.support.sim.fleet.service import DEFAULTS
from tests.support.supervisor.simulated_programs import Program, fails

pytestmark = pytest.mark.simulation
fleet, environ = fleet_files.fleet, fleet_files.environ
RELEASE_HOOK = {"hooks/release": "#!/bin/sh\ntrue\n"}
RESTORE = ("fleet", "restore", "--service=db", "--yes")


def render(hosts):
    web = {"ident": "t/web", "roles": ["web"], "binds": ["db:db.default"]}
    return dumps(
        {
            "fleet": {"name": "fleet", "backup-to": LOCATION},
            "hosts": hosts,
            "service": {"web": web, "db": {"ident": "t/db", "roles": ["db"]}},
        }
    )


@pytest.fixture(autouse=True)
def _backed_up(fleet, environ):
    environ |= BACKUP_KEY
    fleet.publish("t/web/2", RELEASE_HOOK)
    fleet.publish("t/db/2", RELEASE_HOOK | {"default.toml": DEFAULTS.replace("8080", "5432")})
    create_token(fleet, environ)
    apply(fleet, render({"h1": ["web"], "h2": ["web", "db"]}), "--yes")
    (get_data_dir(fleet.hosts[1], "db") / "1").touch()
    fleet.wait(15)
    run(fleet.hosts[0], "fleet", "backup")


def count_runs(fleet, service):
    return [len(host.start_times(service, "release")) for host in fleet.hosts]


def is_migrated(host):
    """Return whether the client's hook has run since the database last started on that host."""
    return max(host.start_times("web", "release"), default=0) > host.start_times("db")[-1]


def test_a_restore_waits_for_the_hooks_of_the_service_and_its_clients(fleet):
    first, second = fleet.hosts
    expected = [count + 1 for count in count_runs(fleet, "web")]

    run(first, *RESTORE)

    assert is_migrated(second)
    assert (count_runs(fleet, "web"), count_runs(fleet, "db")) == (expected, [0, 2])
    fleet.wait(30)
    run(first, "svc", "restart", "web")
    assert count_runs(fleet, "web") == expected


def test_a_restore_fails_while_a_hook_does(fleet):
    host = fleet.hosts[0]
    host.stub_hook("web", "release", fails(1, "no such table"))

    assert host.stead(*RESTORE).returncode == ServiceError.exit_code
    assert host.stead("fleet", "status", "--check").returncode == 12

    host.stub_hook("web", "release", Program())
    run(host, *RESTORE)


def test_the_automatic_restore_for_a_lost_host_is_migrated(fleet):
    first, second = fleet.hosts
    fleet.lose_host(second)
    fleet.wait(60)

    apply(fleet, render({"h1": ["web", "db"]}), "--yes")

    assert is_migrated(first)


def test_a_release_that_was_rolled_back_to_starts_although_its_hook_fails(fleet):
    """A migration tool refuses the schema of a later release, which the backup may have."""
    host, hosts = fleet.hosts[0], {"h1": ["web"], "h2": ["web", "db"]}
    former = str(host.internals.services["web"].release)
    later = fleet.publish("t/web/3", RELEASE_HOOK, channel="unstable")
    for release in (later, former):
        apply(fleet, render(hosts).replace("t/web", release), "--yes")
    host.stub_hook("web", "release", fails(1, "unknown revision"))

    assert host.stead(*RESTORE).returncode == ServiceError.exit_code

    host.power_off()
    host.power_on()
    fleet.until("it serves", host.serves)
