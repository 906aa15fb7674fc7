"""Upgrade a running fleet from the previous release, one host at a time.

tests/support/released/fleet.py describes the fleet. To test a change in a fleet of mixed versions,
upgrade some of its hosts, and then call `fleet.apply`.
"""

import json
from collections.abc import Iterator
from pathlib import Path
from subprocess import CompletedProcess

import pytest

from steadlib.errors import EXIT_DIFFERS, ConflictError, ServiceError
from steadlib.version import VERSION
from tests.support.released.fleet import (
    GOOD_FILE,
    REJECTED_FILE,
    SERVICES,
    Fleet,
    read_starts,
    run_fleet,
)
from tests.support.released.locked_hosts import CURRENT, Installations
from tests.support.released.releases import PREVIOUS, TOO_OLD
from tests.support.released.stored import matches
from tests.support.ring.operator_keys import OperatorAccounts
from tests.support.waiting import until

pytestmark = [pytest.mark.slow, pytest.mark.timeout(600)]
# This edit changes both the configuration and the spec of `web`.
CHANGED_FILE = GOOD_FILE.replace('"served"', '"changed"').replace("nofile = 512", "nofile = 1024")


@pytest.fixture(params=[PREVIOUS, TOO_OLD])
def fleet(request: pytest.FixtureRequest, tmp_path: Path) -> Iterator[Fleet]:
    """Run a fleet of the previous release. One that is older has its document in format 1."""
    with run_fleet(tmp_path, Installations(tmp_path), request.param) as running_fleet:
        if request.param != PREVIOUS:
            for machine in running_fleet.machines.values():
                machine.switch(PREVIOUS)
            for name in SERVICES:
                running_fleet.until_healthy(name)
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


def read_web_starts(fleet: Fleet) -> dict[str, list[str]]:
    """Return the word and the limit of file descriptors with which `web` has started, by host."""
    return {
        name: [start.rpartition(" ")[0] for start in read_starts(machine.root, "web")]
        for name, machine in fleet.machines.items()
    }


def list_steps(plan: CompletedProcess[str]) -> list[tuple[str, list[str]]]:
    """Return the subject of each step, with the hosts on which it restarts a service."""
    return [(step["subject"], step["hosts"]) for step in json.loads(plan.stdout)["steps"]]


def read_databases(fleet: Fleet) -> list[object]:
    return [state for (_, service), state in fleet.read_instances().items() if service == "db"]


def until_matching(fleet: Fleet) -> None:
    for name in SERVICES:
        until(
            f"{name} sees that the fleet matches its file",
            lambda name=name: all(row["matches"] for row in fleet.read_status(name)["groups"]),
            within_s=120,
            interval_s=0.5,
            details=lambda name=name: json.dumps(fleet.read_status(name)),
        )


def test_an_upgrade_restarts_nothing_and_the_file_still_applies(fleet: Fleet) -> None:
    instances = fleet.read_instances()
    history = fleet.read_status()["history"]

    # h1 has published the file and rejected its change. It comes second, so that it runs both the
    # old version beside a new host and the new version beside an old host.
    upgrade_without_restarts(fleet, "h2", "h1", "h3")

    for name in SERVICES:
        # The rejected change is drift, but it needs no step.
        plan = fleet.apply(REJECTED_FILE, "--dry-run", "--json", on=name, code=EXIT_DIFFERS)
        assert list_steps(plan) == [("defaults", [])]
    assert matches(fleet.read_status()["history"], history)  # A later version may add keys.
    fleet.apply(REJECTED_FILE, code=ServiceError.exit_code)
    assert len(fleet.read_status()["history"]) == len(history) + 1
    assert list_steps(fleet.apply(REJECTED_FILE, "--dry-run", "--json", code=EXIT_DIFFERS)) == []
    assert fleet.read_instances() == instances


@pytest.mark.parametrize("fleet", [PREVIOUS], indirect=True)
def test_the_previous_command_line_changes_a_partly_upgraded_fleet(fleet: Fleet) -> None:
    upgrade_without_restarts(fleet, "h2", "h1")
    databases = read_databases(fleet)

    fleet.apply(CHANGED_FILE, "--yes", client=PREVIOUS)

    assert {lines[-1] for lines in read_web_starts(fleet).values()} == {"changed 1024"}
    assert read_databases(fleet) == databases


def read_passwords(fleet: Fleet) -> set[str]:
    return {starts[-1].split()[-1] for _, _, starts in fleet.read_instances().values()}


@pytest.mark.parametrize("is_locked", [False, True])
@pytest.mark.parametrize("fleet", [PREVIOUS], indirect=True)
def test_a_secret_keeps_its_value_and_is_rotated_once_all_hosts_are_upgraded(
    fleet: Fleet, tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_locked: bool
) -> None:
    if is_locked:
        operators = OperatorAccounts(tmp_path / "people", monkeypatch)
        fleet.machines["h1"].run("ring", "lock", operators.write_file("ann"))
    fleet.apply(GOOD_FILE, "--yes")
    fleet.apply(GOOD_FILE, "--yes", "--rotate=login")  # The previous release overwrites the value.
    until_matching(fleet)
    (password,) = read_passwords(fleet)

    upgrade_without_restarts(fleet, "h1", "h2")
    for name in ("h1", "h3"):  # The command's own host is upgraded, or is not.
        options = {"on": name, "client": CURRENT, "code": ConflictError.exit_code}
        fleet.apply(GOOD_FILE, "--yes", "--rotate=login", **options)
    upgrade_without_restarts(fleet, "h3")
    instances = fleet.read_instances()
    fleet.apply(GOOD_FILE, "--yes")
    assert (fleet.read_instances(), read_passwords(fleet)) == (instances, {password})

    fleet.apply(GOOD_FILE, "--yes", "--rotate=login")
    (new_password,) = read_passwords(fleet)
    assert new_password != password

    fleet.machines["h3"].switch(PREVIOUS)
    until(
        "the previous release refuses the document",
        lambda: "newer version" in json.dumps(fleet.read_status()),
        interval_s=0.5,
    )
    assert read_passwords(fleet) == {new_password}


def test_reverting_the_rejected_change_restarts_nothing(fleet: Fleet) -> None:
    upgrade_without_restarts(fleet, *SERVICES)
    instances = fleet.read_instances()

    fleet.apply(GOOD_FILE, "--yes")

    until_matching(fleet)
    assert fleet.read_instances() == instances
    assert "nothing to do" in fleet.apply(GOOD_FILE).stderr


def test_the_rejected_change_can_be_retried_and_then_reverted(fleet: Fleet) -> None:
    upgrade_without_restarts(fleet, *SERVICES)
    databases, starts = read_databases(fleet), read_web_starts(fleet)

    fleet.apply(REJECTED_FILE, "--yes", "--retry", code=ServiceError.exit_code)

    new_starts = [lines[len(starts[name]) :] for name, lines in read_web_starts(fleet).items()]
    (tried,) = filter(None, new_starts)  # The rollout stops at its first host.
    assert (tried[0], tried[-1]) == ("served 128", "served 512")
    fleet.until_healthy()
    assert read_databases(fleet) == databases

    instances = fleet.read_instances()
    fleet.apply(GOOD_FILE, "--yes")
    until_matching(fleet)
    assert fleet.read_instances() == instances
