"""Tests of the automatic removal of unused package releases, on a simulated fleet.

By default, the three newest releases are kept. With the rolling strategy, ten are kept for
restores. Release n of `web` depends on release n of `lib`.
"""

from collections.abc import Iterator
from pathlib import Path
from typing import Any

import pytest

from hart.ident import Ident
from hart.installed.tree import InstalledTree
from supervisor.features.package_cleanup.cleaner import POLL_S, Demand, PackageCleaner
from tests.support.sim.fleet.checkers import PackageChecker
from tests.support.sim.fleet.fleet import TIMESTAMP, Fleet, simulated_fleet
from tests.support.sim.fleet.host import FleetHost
from tests.support.sim.fleet.service import LIBRARY, PACKAGE
from tests.support.supervisor.real_supervisor import install_package

pytestmark = pytest.mark.simulation

FIRST = Ident("t", "web", "1", TIMESTAMP)


@pytest.fixture
def fleet(tmp_path: Path) -> Iterator[Fleet]:
    with simulated_fleet(tmp_path) as fleet:
        PackageChecker(fleet)
        yield fleet


def publish(fleet: Fleet, version: int) -> str:
    return fleet.publish(f"t/web/{version}", {"TDEPS": fleet.publish(f"t/lib/{version}", LIBRARY)})


def launch(fleet: Fleet, strategy: str = "at-once", **settings: Any) -> FleetHost:
    publish(fleet, 1)
    fleet.load("t/web", strategy=strategy)
    host = fleet.add_host(**settings)
    fleet.until_serving()
    fleet.wait(POLL_S)
    return host


def update(fleet: Fleet, first: int, last: int) -> None:
    """Publish and deploy versions `first` to `last`, then wait for the cleanup."""
    for version in range(first, last + 1):
        fleet.until_serving(release=publish(fleet, version))
        fleet.wait(3 * POLL_S)
    fleet.wait(120)


def list_versions(host: FleetHost, name: str = "web") -> list[int]:
    return sorted(int(path.name) for path in (host.root.pkgs / "t" / name).glob("*"))


def test_why_does_not_mistake_the_cleanup_for_an_unloaded_service(fleet: Fleet) -> None:
    """`stead why` prints a `now:` line with the current state only for services."""
    host = launch(fleet)
    update(fleet, 2, 5)
    assert "removed" in host.stead("why", "cleanup").stdout
    assert "now:" not in host.stead("why", "cleanup").stdout
    host.stead("svc", "unload", "web")
    assert "now:" in host.stead("why", "web").stdout


def test_many_rollouts_use_bounded_space_and_roll_back_without_the_depot(fleet: Fleet) -> None:
    host = launch(fleet, "rolling")

    def count_files() -> int:
        return sum(len(list((host.root.path / name).rglob("*"))) for name in ("pkgs", "cache"))

    update(fleet, 2, 20)
    count = count_files()
    update(fleet, 21, 25)
    assert count_files() == count
    assert list_versions(host) == list_versions(host, "lib") == list(range(16, 26))

    fleet.depot.is_reachable = False
    host.restart()
    fleet.until_serving()
    fleet.wait(120)
    assert list_versions(host) == list(range(16, 26))
    result = host.stead("rollout", "rollback", "web.default")
    assert result.returncode == 0, result.stderr
    fleet.until_serving(release=f"t/web/24/{TIMESTAMP}")


@pytest.mark.parametrize(
    ("settings", "versions"),
    [
        ({}, [0, 3, 4, 5]),
        ({"package_cleanup": False}, [0, 1, 2, 3, 4, 5]),
        ({"keep_latest_packages": 4}, [2, 3, 4, 5]),
        ({"keep_latest_packages": 0}, [5]),
    ],
)
def test_only_keep_latest_packages_removes_manually_installed_releases(
    fleet: Fleet, settings: dict[str, Any], versions: list[int]
) -> None:
    host = launch(fleet, **settings)
    # Release 0 is installed manually, and releases 1 to 5 are downloaded.
    manual_release = install_package(host.root, f"t/web/0/{TIMESTAMP}", files=PACKAGE)
    (host.root.package(manual_release) / "IDENT").touch()
    update(fleet, 2, 5)
    assert list_versions(host) == versions


def test_a_release_with_data_stays_with_its_dependencies(fleet: Fleet) -> None:
    host = launch(fleet)
    update(fleet, 2, 2)
    (host.root.package(FIRST) / "uploads.db").write_text("data")
    update(fleet, 3, 5)
    assert list_versions(host) == list_versions(host, "lib") == [1, 3, 4, 5]


def test_an_unloaded_service_loads_again_without_the_depot(fleet: Fleet) -> None:
    host = launch(fleet)
    update(fleet, 2, 2)
    assert host.stead("svc", "unload", "t/web").returncode == 0
    fleet.wait(120)
    fleet.depot.is_reachable = False
    host.load("t/web")
    fleet.until_serving(release=f"t/web/2/{TIMESTAMP}")


def test_a_damaged_release_keeps_its_dependencies_and_its_archive(fleet: Fleet) -> None:
    host = launch(fleet)
    (host.root.package(FIRST) / "IDENT").unlink()
    fleet.publish("t/db/1")
    host.load("t/db")  # This causes a cleanup.
    fleet.wait(120)
    assert list_versions(host, "lib") == [1]
    assert list(host.root.artifacts.glob("t-web-1-*"))


@pytest.mark.parametrize("event", ["rollout", "dependent", "manual install"])
def test_a_release_that_becomes_needed_during_a_cleanup_stays(
    fleet: Fleet, monkeypatch: pytest.MonkeyPatch, event: str
) -> None:
    host = launch(fleet)
    make_plan = PackageCleaner._plan

    def interfere(cleaner: PackageCleaner, demand: Demand) -> object:
        disk_state, plan = make_plan(cleaner, demand)
        if FIRST in plan.remove:
            if event == "rollout":
                # `coming` is the release that a rollout is about to start.
                host.internals.services["web"].records.save(coming=FIRST)
            elif event == "dependent":
                install_package(host.root, f"t/tool/1/{TIMESTAMP}", files={"TDEPS": str(FIRST)})
            else:
                host.internals.depots.downloads.disown(FIRST)
        return disk_state, plan

    monkeypatch.setattr(PackageCleaner, "_plan", interfere)
    update(fleet, 2, 5)
    assert list_versions(host) == list_versions(host, "lib") == [1, 3, 4, 5]


def test_a_cleanup_waits_for_an_installation_without_blocking_services(fleet: Fleet) -> None:
    host = launch(fleet)
    with InstalledTree(host.root).pause_removals():
        update(fleet, 2, 4)
        assert list_versions(host) == [1, 2, 3, 4]
    fleet.wait(2 * POLL_S)
    assert list_versions(host) == [2, 3, 4]
