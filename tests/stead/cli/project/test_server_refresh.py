"""A project's Redis changes only with `stead up --refresh`, which has its restart confirmed."""

from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from stead.apply.packages.build_machines import Archives
from stead.apply.packages.building import BuildJob
from stead.apply.packages.releases import BuildOptions, ReleaseFinder
from stead.apply.packages.source_hash import read_sources
from stead.cli.project.server_restarts import confirm_server_restarts, require_refreshed_servers
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import parse_fleet_file
from stead.hosts.replies import IncludedPackage, PackageUpdate
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, UnavailableError
from supervisor.fleet.core.declaration import Build
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.status_types import HostSystem
from tests.support.fleet_planning import build_ring_state

SERVER, TARGET = "shop-redis", "x86_64-linux"
RUNNING = "shop/redis/8.8.0/20260101000000"
PATCHED = "shop/redis/8.8.1/20270101000000"


@pytest.fixture
def builder(monkeypatch):
    builder = MagicMock()
    builder.check_packages.return_value = []
    monkeypatch.setattr(BuildJob, "open_builder", lambda *_, **__: builder)
    monkeypatch.setattr(BuildJob, "read_result", lambda *_: (Archives(MagicMock(), []), {}))
    return builder


def build_file(owner="shop", name=SERVER, **keys):
    document = {
        "fleet": {"name": "shop", "backup-at": "never"},
        "hosts": {"h1": ["web"]},
        "service": {name: {"plan": "redis", "roles": ["web"], **keys}},
    }
    return parse_fleet_file(document, "-", owner=owner)


def declare(file, release, *, has_older_plan=False):
    ((name, plan),) = file.plans.items()
    sources = read_sources(plan, "shop", TARGET, [])
    local_hash = "" if has_older_plan else sources.local_hash
    file = file.with_releases({name: Ident.parse(release)})
    return replace(
        declare_as_written(file, RingState.build_empty("", file.owner), HostSetup()),
        builds=(Build(sources=sources.key, release=release, keys=(), local_hash=local_hash),),
    )


def find_releases(
    owner="shop", *, refreshes, has_older_plan=False, machines=None, file=None, running=RUNNING
):
    file, ring = file or build_file(owner), MagicMock()
    machines = machines or MagicMock(failed_refreshes={})
    ring.send.return_value = []  # No release is missing.
    machines.find_copy.return_value.agent.call.return_value = [
        IncludedPackage(ident=running, built_at=0, requirement=None, manifest="", libraries=[])
    ]
    finder = ReleaseFinder(
        FleetWithBackups.start_from(file),
        ring,
        build_ring_state(declare(file, running, has_older_plan=has_older_plan), {}),
        machines,
        {name: {"h1": HostSystem(target=TARGET)} for name in file.services},
        BuildOptions(refreshes=refreshes),
        is_dry_run=False,
    )
    finder.prepare_plans()
    return finder.run()


@pytest.mark.parametrize(("owner", "has_note"), [("shop", False), (FLEET_FILE, True)])
def test_only_a_fleet_is_told_that_its_server_has_an_older_plan(owner, has_note):
    releases = find_releases(owner, refreshes=False, has_older_plan=True)
    assert (str(releases.idents[SERVER]), bool(releases.notes)) == (RUNNING, has_note)


@pytest.mark.parametrize("has_older_plan", [False, True])
def test_a_refresh_rebuilds_the_server_in_its_series(builder, has_older_plan):
    builder.check_packages.return_value = [PackageUpdate(ident=RUNNING, replacement=PATCHED)]
    releases = find_releases(refreshes=True, has_older_plan=has_older_plan)
    assert str(releases.idents[SERVER]) == PATCHED
    (package,) = builder.check_packages.call_args.args[0]
    assert package.has_older_plan == has_older_plan


def test_a_refresh_keeps_a_current_server(builder):
    machines = MagicMock(failed_refreshes={})
    assert str(find_releases(refreshes=True, machines=machines).idents[SERVER]) == RUNNING
    require_refreshed_servers(MagicMock(), list(machines.failed_refreshes.values()))


@pytest.mark.parametrize("has_older_plan", [False, True])
def test_a_server_that_cannot_be_rebuilt_fails_the_refresh_only_at_its_end(builder, has_older_plan):
    builder.check_packages.return_value = [PackageUpdate(ident=RUNNING, error="no index")]
    machines = MagicMock(failed_refreshes={})
    releases = find_releases(refreshes=True, has_older_plan=has_older_plan, machines=machines)
    assert str(releases.idents[SERVER]) == RUNNING
    with pytest.raises(UnavailableError, match="no index"):
        require_refreshed_servers(MagicMock(), list(machines.failed_refreshes.values()))


def test_a_fleet_keeps_the_lock_file_of_a_shipped_plan(builder):
    builder.check_packages.return_value = [PackageUpdate(ident=RUNNING, replacement=PATCHED)]
    assert str(find_releases(FLEET_FILE, refreshes=True).idents[SERVER]) == RUNNING


def test_only_the_restart_of_a_running_server_needs_confirmation():
    running, patched = (declare(build_file(), release) for release in (RUNNING, PATCHED))
    with pytest.raises(ConflictError):
        confirm_server_restarts(running, patched, yes=False)
    confirm_server_restarts(running, patched, yes=True)
    confirm_server_restarts(running, running, yes=False)
    confirm_server_restarts(declare(build_file(desired_state="down"), RUNNING), patched, yes=False)
    application = build_file(name="shop")
    confirm_server_restarts(declare(application, RUNNING), declare(application, PATCHED), yes=False)


def test_a_database_from_debian_is_refreshed_from_debian(builder):
    running, patched = (f"shop/postgresql/15.{minor}/20260101000000" for minor in (1, 2))
    builder.check_packages.return_value = [PackageUpdate(ident=running, replacement=patched)]
    file = build_file(name="shop-postgresql", plan="postgresql@15")

    releases = find_releases(refreshes=True, has_older_plan=True, file=file, running=running)

    assert str(releases.idents["shop-postgresql"]) == patched
