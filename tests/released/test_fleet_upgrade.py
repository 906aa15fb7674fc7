"""Upgrade a running fleet from the first release with fleet files, one host at a time.

tests/support/released/fleet.py describes the fleet. To test a change in a fleet of mixed versions,
upgrade some of its hosts, and then call `fleet.apply`.
"""

import json
from collections.abc import Iterator
from pathlib import Path

import pytest

from steadlib.errors import EXIT_DIFFERS, ServiceError
from steadlib.version import VERSION
from tests.support.released.fleet import REJECTED_FILE, SERVICES, Fleet, run_fleet
from tests.support.released.locked_hosts import CURRENT, Installations
from tests.support.released.stored import matches

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
RELEASE = "251fe427"


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    with run_fleet(tmp_path, Installations(tmp_path), RELEASE) as running_fleet:
        yield running_fleet


def upgrade_without_restarts(fleet: Fleet, *names: str) -> None:
    """Upgrade hosts in turn. After each, all hosts must see the same instances serving."""
    instances = fleet.read_instances()
    assert {state for state, _, _ in instances.values()} == {"ready"}
    for name in names:
        fleet.machines[name].switch(CURRENT)
        assert fleet.machines[name].host.send_command("sup status")["version"] == VERSION
        for observer in SERVICES:
            fleet.until_healthy(observer)
        assert fleet.read_instances() == instances


def test_an_upgrade_restarts_nothing_and_the_file_still_applies(fleet: Fleet) -> None:
    instances = fleet.read_instances()
    history = fleet.read_status()["history"]

    # h1 has published the file and rejected its change. It comes second, so that it runs both the
    # old version beside a new host and the new version beside an old host.
    upgrade_without_restarts(fleet, "h2", "h1", "h3")

    for name in SERVICES:
        # The rejected change is drift, but it needs no step.
        plan = fleet.apply(REJECTED_FILE, "--dry-run", "--json", on=name, code=EXIT_DIFFERS)
        assert json.loads(plan)["steps"] == []
    fleet.apply(REJECTED_FILE, code=ServiceError.exit_code)
    assert matches(fleet.read_status()["history"], history)  # A later version may add keys.
    assert fleet.read_instances() == instances
