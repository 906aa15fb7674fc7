"""A leader that the file removes would never learn a new password."""

import pytest

from steadlib.errors import ConflictError
from tests.support.sim.fleet.commands import GROUP, run
from tests.support.sim.fleet.fleet_files import add_host, apply, fleet, get_password, refuse
from tests.support.sim.fleet.leaders import ROLE

__all__ = ["fleet"]  # A fixture.

pytestmark = [pytest.mark.simulation, pytest.mark.long]
SERVICE = """
[service.web]
ident = "t/web/2"
roles = ["db"]
topology = "leader"
update.min_healthy_time = "2s"
[secret.login]
keys = ["web.default:password"]
generate = true
"""


def write_file(names):
    return "[hosts]\n" + "".join(f'{name} = ["db"]\n' for name in names) + SERVICE


def test_a_rotation_waits_until_a_staying_member_leads(fleet):
    add_host(fleet)
    fleet.publish("t/web/2", ROLE)
    apply(fleet, write_file(["h1", "h2", "h3"]), "--yes")
    assert fleet.hosts[2].internals.services["web"].handover.is_leader
    before = get_password(fleet)

    refuse(fleet, write_file(["h1", "h2"]), ConflictError.exit_code, "--yes", "--rotate=login")

    apply(fleet, write_file(["h1", "h2"]), "--dry-run", code=12)
    run(fleet.hosts[0], "lease", "promote", GROUP, "h1")
    apply(fleet, write_file(["h1", "h2"]), "--yes", "--rotate=login")
    assert get_password(fleet) != before
