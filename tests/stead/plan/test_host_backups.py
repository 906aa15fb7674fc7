"""Which backups a fleet loses with a host."""

import pytest
from msgspec.structs import replace

from stead.plan.host_backups import describe_lost_backups, list_lost_backups
from stead.plan.ring_state import RingState
from supervisor.fleet.core.data_reports import DataStatus
from supervisor.fleet.core.declaration import Declaration, DeclaredBackups, DeclaredData
from supervisor.fleet.core.status_types import FleetHost
from supervisor.model.backups.backup_state import HOST_PLACE

DIRECTORY = "/var/backups/shop.fleet"


def list_losses(place="", **stores):
    """Return what leaves with h1. The service `db` has had the name `old`."""
    declaration = Declaration(
        backups=DeclaredBackups(place=place, services=("db",) if place else ()),
        data={"db": DeclaredData(source="old")},
    )
    empty = RingState.build_empty("shop")
    fleet = replace(
        empty.fleet,
        declaration=declaration,
        hosts=[
            FleetHost(name=name, member_id=name, is_reachable=True, is_supported=True)
            for name in stores
        ],
        data=[DataStatus(service="db", has_data=True, place=place or HOST_PLACE)],
        written_stores=stores,
    )
    return list_lost_backups(RingState.build(empty.facts, fleet), ["h1"])


@pytest.mark.parametrize(
    ("stores", "expected"),
    [
        ({}, []),
        ({"db": {HOST_PLACE: ""}}, [("db", True)]),
        ({"old": {HOST_PLACE: ""}}, [("db", True)]),
        ({"removed": {HOST_PLACE: ""}}, [("removed", False)]),
        (None, [("db", True)]),
    ],
)
def test_a_host_takes_the_backups_on_its_disk_along(stores, expected):
    losses = list_losses(h1=stores, h2={"db": {HOST_PLACE: ""}})

    assert [(item.service, item.can_be_copied) for item in losses] == expected


@pytest.mark.parametrize(
    ("own_id", "other_id", "count"), [("a", "a", 0), ("a", "b", 1), ("", "", 1)]
)
def test_a_directory_is_kept_only_if_a_remaining_host_shares_it(own_id, other_id, count):
    stores = {"h1": {"db": {DIRECTORY: own_id}}, "h2": {"db": {DIRECTORY: other_id}}}

    assert len(list_losses(DIRECTORY, **stores)) == count


def test_only_a_purge_names_the_backups_from_before_a_location():
    (item,) = list_losses("s3://bucket/shop.fleet", h1={"db": {HOST_PLACE: ""}})

    assert "db" in describe_lost_backups(item, is_purge=True)
    assert not describe_lost_backups(item, is_purge=False)
