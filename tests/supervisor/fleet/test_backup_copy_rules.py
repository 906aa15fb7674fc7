"""Tests of the choice of copy hosts, and of what they report."""

import pytest

from supervisor.fleet.core.backup_copy_rules import (
    can_receive_log,
    choose_copy_hosts,
    describe_copy,
    needs_dump,
)
from supervisor.fleet.core.data_reports import HeldCopy
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredBackups,
    DeclaredData,
    DeclaredHost,
    DeclaredService,
)
from supervisor.model.backups.copy_state import CopyState
from supervisor.model.backups.log_state import LogState

PLACE, NOW = "/var/backups/shop.fleet", 1000.0


def declare(copy_role="web", *, is_separate=False):
    roles = {"a": ("web", "db"), "b": ("web",), "c": ("web",), "d": ("vault",)}
    return Declaration(
        hosts={name: DeclaredHost(held, member_id=name) for name, held in roles.items()},
        services={
            "db": DeclaredService('ident = "t/db"', ("db",)),
            "web": DeclaredService('ident = "t/web"\nbinds = ["db:db.default"]', ("web",)),
        },
        data={"web": DeclaredData(is_separate=is_separate)},
        backups=DeclaredBackups(place=PLACE, services=("db", "web"), copy_role=copy_role),
    )


@pytest.mark.parametrize(
    ("copy_role", "service", "expected"),
    [
        ("web", "db", ["b"]),
        ("web", "web", ["a", "b"]),
        ("vault", "db", ["d"]),
        ("vault", "web", ["d"]),
        ("db", "db", []),
        ("", "db", []),
    ],
)
def test_a_copy_host_has_the_role_and_is_not_the_only_host(copy_role, service, expected):
    assert choose_copy_hosts(declare(copy_role), service) == expected


def test_separate_data_is_not_copied():
    assert choose_copy_hosts(declare(is_separate=True), "web") == []


def test_a_host_without_a_client_gets_dumps_instead_of_the_log():
    assert can_receive_log(declare(), "db", "b")
    assert not can_receive_log(declare(), "db", "d")
    assert needs_dump(PLACE, [HeldCopy()])
    assert not needs_dump(PLACE, [HeldCopy(is_streaming=True)])
    assert not needs_dump("s3://bucket/shop.fleet", [HeldCopy()])


@pytest.mark.parametrize(
    ("log", "is_streaming", "log_until"),
    [
        (LogState(place=PLACE, generation=7, until=NOW - 5), True, 0),
        (LogState(place=PLACE, generation=7, until=NOW - 100), False, NOW - 100),
        (LogState(place=PLACE, generation=6, until=NOW), False, 0),
        (LogState(place="/srv/shop.fleet", generation=7, until=NOW), False, 0),
    ],
)
def test_only_the_log_of_the_copied_data_counts(log, is_streaming, log_until):
    copy = describe_copy(CopyState(place=PLACE, generation=7, saved=1), log, NOW)
    assert (copy.is_streaming, copy.log_until) == (is_streaming, log_until)


def test_a_damaged_copy_does_not_count():
    assert not describe_copy(CopyState(saved=1, is_damaged=True), LogState(), NOW).saved
