"""Test in a simulated fleet what the supervisors do for a replicated PostgreSQL's log archive."""

import pytest

from supervisor.model.backups.tasks import get_private_dir
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.data_worker import BACKUP_KEY, LOCATION
from tests.support.sim.fleet.fleet_files import add_host, apply, environ, fleet

__all__ = ["environ", "fleet"]  # Fixtures.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
GROUP = ServiceGroup.parse("postgresql.default")
BACKUP_TO = f'backup-to = "{LOCATION}"'
FILE = f"""
[fleet]
name = "fleet"
{BACKUP_TO}
[hosts]
h1 = ["db"]
h2 = ["db"]
h3 = ["db"]
[service.postgresql]
ident = "t/postgresql"
roles = ["db"]
topology = "leader"
"""


@pytest.fixture
def leader(fleet, environ):
    environ.update(BACKUP_KEY)
    add_host(fleet)
    fleet.publish("t/postgresql/1", {"hooks/init": "#!/bin/sh\n# GROUP_FOUNDER\ntrue\n"})
    apply(fleet, FILE, "--yes")
    return next(host for host in fleet.hosts if host.internals.leases.token(GROUP))


def get_var_dir(host):
    return host.settings.root.service("postgresql") / "var"


def test_the_archive_is_offered_to_all_members_and_fetched_for_the_elected_one(fleet, leader):
    assert all((get_var_dir(host) / "is-archived").exists() for host in fleet.hosts)
    others = [host for host in fleet.hosts if host is not leader]
    leader.power_off()
    fleet.until("another leads", lambda: any(host.internals.leases.token(GROUP) for host in others))
    for host in others:
        (get_var_dir(host) / "wants-archive").touch()
    fleet.wait(5)
    for host in others:
        is_elected = bool(host.internals.leases.token(GROUP))
        assert (get_var_dir(host) / "archived-wal").exists() == is_elected

    leader.power_on()
    fleet.wait(60)
    apply(fleet, FILE.replace(BACKUP_TO, ""), "--yes")
    fleet.wait(15)
    assert not any((get_var_dir(host) / "is-archived").exists() for host in fleet.hosts)


def test_only_a_host_with_the_lease_lets_its_archiver_clean_up(fleet, leader):
    lease_file = get_private_dir(leader.settings.root, "postgresql") / "archiver.lease"
    for _ in range(2):
        fleet.wait(5)
        lease_file.unlink()
    fleet.isolate(leader)
    fleet.until("its lease has ended", lambda: not leader.internals.leases.token(GROUP))
    lease_file.unlink(missing_ok=True)
    fleet.wait(30)
    assert not lease_file.exists()
