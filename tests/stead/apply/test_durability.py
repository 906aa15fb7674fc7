"""A fleet's Redis is durable unless its data is disposable, and never restarts for that unasked."""

from unittest.mock import MagicMock

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from stead.apply.packages.releases import BuildOptions, ReleaseFinder
from stead.apply.packages.source_hash import read_sources
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import parse_fleet_file
from stead.plan.declaration import declare_as_written
from stead.plan.host_setup import HostSetup
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from supervisor.fleet.core.declaration import Build
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.status_types import HostSystem
from tests.support.fleet_planning import build_ring_state, complete_or_refuse

GROUP, TARGET = "queue.default", "x86_64-linux"
OLD = PackageNeeds(release="shop/redis/8.8.0/20260101000000")
NEW = PackageNeeds(release="shop/redis/8.8.0/20270101000000", can_be_durable=True)


def build_file(needs, keys=None, config=None):
    document = {
        "fleet": {"name": "shop", "backup-at": "never"},
        "hosts": {"h1": ["web"]},
        "service": {"queue": {"plan": "redis", "roles": ["web"], **(keys or {})}},
        "config": {GROUP: config or {}},
    }
    return parse_fleet_file(document, "-").with_releases({"queue": Ident.parse(needs.release)})


def build_state(needs):
    """Return a ring that runs a release which another version of the plan has built."""
    file = build_file(needs)
    key = read_sources(file.plans["queue"], "shop", TARGET, []).key
    declaration = replace(
        declare_as_written(file, RingState.build_empty(""), HostSetup()),
        needs={"queue": needs},
        builds=(Build(sources=key, release=needs.release, keys=(), local_hash="other"),),
    )
    return build_ring_state(declaration, {})


def complete(file, state, needs):
    return complete_or_refuse(file, state, {"queue": needs})


def list_builds(file, state):
    ring, systems = MagicMock(), {"queue": {"h1": HostSystem(target=TARGET)}}
    ring.send.return_value = []  # The depot has every release.
    finder = ReleaseFinder(
        FleetWithBackups.start_from(file),
        ring,
        state,
        MagicMock(),
        systems,
        BuildOptions(),
        is_dry_run=True,
    )
    return [line.subject for line in finder.run().lines]


@pytest.mark.parametrize(("is_disposable", "implied"), [(False, None), (True, False)])
def test_only_disposable_data_is_not_durable(is_disposable, implied):
    file = complete(build_file(NEW, {"disposable-data": is_disposable}), build_state(NEW), NEW)
    assert file.implied_values.get(GROUP, {}).get(("durable",)) is implied


def test_a_release_without_the_setting_is_replaced_once_the_file_has_the_line():
    state = build_state(OLD)
    assert list_builds(build_file(OLD), state) == []
    with pytest.raises(ConflictError) as refusal:
        complete(build_file(OLD), state, OLD)
    (missing,) = refusal.value.data["lines"]
    assert (missing["table"], missing["line"]) == (f'config."{GROUP}"', "durable = true")

    assert list_builds(build_file(OLD, config={"durable": True}), state) == ["queue"]
    assert list_builds(build_file(NEW, config={"durable": True}), build_state(NEW)) == []
    complete(build_file(NEW), state, NEW)  # After --rebuild, the file needs no line.


@pytest.mark.parametrize(
    ("keys", "config"),
    [({"disposable-data": True}, {}), ({}, {"durable": False}), ({}, {"save": ""})],
)
def test_a_server_that_may_lose_writes_keeps_its_release_and_settings(keys, config):
    file, state = build_file(OLD, keys, config), build_state(OLD)
    assert list_builds(file, state) == []
    assert GROUP not in complete(file, state, OLD).implied_values
