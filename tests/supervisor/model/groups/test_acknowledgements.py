"""Who has taken a version: counted from what the members report."""

from __future__ import annotations

import pytest

from supervisor.gossip.keys.identity import MemberKey
from supervisor.model.groups.acknowledgements import (
    Tally,
    format_member_names,
    tally_acknowledgements,
)
from supervisor.model.groups.census import ConfigReport, GroupMember, UpdateOutcome
from tests.support.ring.records import ME, PEER, THIRD, member


def says(
    revision: int,
    outcome: UpdateOutcome,
    because: str = "",
    *,
    key: MemberKey = PEER,
    hostname: str = "h2",
) -> GroupMember:
    return member(
        key,
        hostname=hostname,
        config_report=ConfigReport(revision=revision, outcome=outcome, failure_reason=because),
    )


@pytest.mark.parametrize(
    ("revision", "outcome", "tally"),
    [
        (7, UpdateOutcome.RENDERED, Tally(accepted=("h2",), rendered=("h2",))),
        (7, UpdateOutcome.ACCEPTED, Tally(accepted=("h2",))),
        (7, UpdateOutcome.FAILED, Tally(failed=(("h2", "why"),))),
        (7, UpdateOutcome.PENDING, Tally(pending=("h2",))),
        (6, UpdateOutcome.RENDERED, Tally(pending=("h2",))),
        (6, UpdateOutcome.FAILED, Tally(pending=("h2",))),
        (8, UpdateOutcome.PENDING, Tally(superseded=("h2",))),
        (8, UpdateOutcome.FAILED, Tally(superseded=("h2",))),
        (0, UpdateOutcome.RENDERED, Tally(pending=("h2",))),
    ],
)
def test_what_a_report_counts_as(revision: int, outcome: UpdateOutcome, tally: Tally) -> None:
    assert tally_acknowledgements([says(revision, outcome, "why")], 7) == tally
    assert tally.is_complete is (tally.pending == ())


def test_the_tally_says_who_failed_and_why() -> None:
    """The sentence that `config apply` ends with."""
    members = [
        says(7, UpdateOutcome.RENDERED, key=ME, hostname="h1"),
        says(7, UpdateOutcome.ACCEPTED, key=PEER, hostname="h2"),
        says(7, UpdateOutcome.FAILED, "port: is not a number", key=THIRD, hostname="h3"),
    ]
    assert str(tally_acknowledgements(members, 7)) == (
        "applied on 1 of 3 hosts; takes effect at the next start on h2; failed on h3: port: "
        "is not a number"
    )
    assert tally_acknowledgements(members, 7).failed == (("h3", "port: is not a number"),)
    assert "waiting for h1, h2, h3 to acknowledge" in str(tally_acknowledgements(members, 8))
    assert "a newer version is applied on h1, h2, h3" in str(tally_acknowledgements(members, 6))
    assert str(tally_acknowledgements([], 7)) == "applied on 0 of 0 hosts"


def test_hosts_of_one_name_are_told_apart() -> None:
    assert format_member_names(
        [member(ME, hostname="a"), member(PEER, hostname="b"), member(THIRD, hostname="a")]
    ) == [
        f"a ({ME.id.hex()[:8]})",
        "b",
        f"a ({THIRD.id.hex()[:8]})",
    ]
