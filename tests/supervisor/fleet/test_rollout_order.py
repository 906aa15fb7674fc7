"""The order of the groups in a change."""

import pytest

from supervisor.fleet.core.rollout_order import Direction, arrange_stages

ADD, UPDATE, REVERT, STOP = Direction.ADD, Direction.UPDATE, Direction.REVERT, Direction.STOP
BINDS = {"web": frozenset({"api"}), "api": frozenset({"db"})}


def list_stages(directions, binds):
    stages = arrange_stages(directions, binds)
    return [
        " ".join(sorted(group for group in stages if stages[group] == stage))
        for stage in sorted(set(stages.values()))
    ]


@pytest.mark.parametrize(
    ("directions", "expected"),
    [
        ({}, []),
        ({"web": UPDATE, "api": UPDATE, "db": UPDATE}, ["db", "api", "web"]),
        ({"web": UPDATE, "db": UPDATE}, ["db", "web"]),
        ({"db": UPDATE, "mail": UPDATE}, ["db mail"]),
        ({"web": REVERT, "api": REVERT, "db": REVERT}, ["web", "api", "db"]),
        ({"web": REVERT, "db": REVERT}, ["web", "db"]),
        ({"web": REVERT, "db": UPDATE}, ["db", "web"]),
        ({"mail": ADD, "db": UPDATE}, ["mail", "db"]),
        ({"mail": ADD, "web": REVERT, "db": REVERT}, ["mail", "web", "db"]),
        ({"web": ADD, "db": UPDATE}, ["db", "web"]),
        ({"web": ADD, "db": REVERT}, ["db", "web"]),
        ({"web": UPDATE, "api": ADD, "db": UPDATE}, ["db", "api", "web"]),
        ({"db": STOP, "api": UPDATE, "web": UPDATE, "mail": ADD}, ["mail", "api", "web", "db"]),
        ({"db": STOP, "mail": ADD}, ["mail", "db"]),
    ],
)
def test_additions_come_first_then_updates_by_their_binds_and_stops_last(directions, expected):
    assert list_stages(directions, BINDS) == expected


def test_groups_that_bind_each_other_share_a_stage():
    binds = BINDS | {"db": frozenset({"api"})}
    assert list_stages(dict.fromkeys(binds, UPDATE), binds) == ["api db", "web"]
