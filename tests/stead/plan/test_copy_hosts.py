"""The copy host is chosen by its disk space, and stays while the copy fits."""

import pytest
from msgspec.structs import replace

from stead.plan.copy_hosts import order_copy_hosts
from supervisor.fleet.core.backup_copy_rules import choose_copy_hosts
from supervisor.fleet.core.declaration import (
    Declaration,
    DeclaredBackups,
    DeclaredHost,
    DeclaredService,
)
from supervisor.model.backups.tasks import CopySpace


def declare(names):
    roles = {name: ("web", "db") if name == "db" else ("web",) for name in names.split()}
    return Declaration(
        hosts={name: DeclaredHost(held, member_id=name) for name, held in roles.items()},
        services={"db": DeclaredService('ident = "t/db"', ("db",))},
        backups=DeclaredBackups(place="/backups/shop.fleet", services=("db",), copy_role="web"),
    )


@pytest.mark.parametrize(
    ("earlier_hosts", "spare", "expected"),
    [
        ("db", {"a": 500, "b": 900}, "a"),
        ("db", {"a": 10, "b": 60}, "b"),
        ("db", {"a": 60, "b": 500}, "b"),  # Only that host could restore the data.
        ("db", {"b": 60}, "b"),
        ("db a", {"a": 60, "b": 500}, "a"),
        ("db a", {"a": 10, "b": 60}, "b"),
        ("db a", {"b": 500}, "a"),
        ("db b", {"a": 500, "b": 60}, "b"),
        ("db b", {"a": 10, "b": 10}, "b"),
        ("db b", {}, "b"),
    ],
)
def test_the_copy_goes_where_it_fits(earlier_hosts, spare, expected):
    spaces = {name: CopySpace(spare_bytes=size) for name, size in spare.items()}
    spaces["db"] = CopySpace(data_bytes=100, backup_bytes=50, spare_bytes=500)
    new = declare("db a b")
    order = order_copy_hosts(declare(earlier_hosts), new, spaces)
    ordered = replace(new, backups=replace(new.backups, copy_order=order))

    assert choose_copy_hosts(ordered, "db") == [expected]
    assert choose_copy_hosts(reorder(ordered, spaces), "db") == [expected]


def reorder(declaration, spaces):
    order = order_copy_hosts(declaration, declaration, spaces)
    return replace(declaration, backups=replace(declaration.backups, copy_order=order))
