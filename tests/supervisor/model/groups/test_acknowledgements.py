"""Tests for tallying which members of a service group have applied a configuration version."""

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


def make_reporting_member(
    revision: int,
    outcome: UpdateOutcome,
    reason: str = "",
    *,
    key: MemberKey = PEER,
    hostname: str = "h2",
) -> GroupMember:
    return member(
        key,
        hostname=hostname,
        config_report=ConfigReport(revision=revision, outcome=outcome, failure_reason=reason),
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
def test_report_is_classified_by_revision_and_outcome(
    revision: int, outcome: UpdateOutcome, tally: Tally
) -> None:
    """The tally is for revision 7, so older reports are pending and newer ones supersede it.

    ACCEPTED means that the version is valid, and RENDERED means that the process also uses it.
    """
    assert (
        tally_acknowledgements([make_reporting_member(revision, outcome, "why")], revision=7)
        == tally
    )
    assert tally.is_complete is (tally.pending == ())


def test_summary_names_failed_hosts_and_reasons() -> None:
    """`stead config apply` prints this summary when it finishes."""
    members = [
        make_reporting_member(7, UpdateOutcome.RENDERED, key=ME, hostname="h1"),
        make_reporting_member(7, UpdateOutcome.ACCEPTED, key=PEER, hostname="h2"),
        make_reporting_member(
            7, UpdateOutcome.FAILED, "port: is not a number", key=THIRD, hostname="h3"
        ),
    ]
    assert str(tally_acknowledgements(members, revision=7)) == (
        "applied on 1 of 3 hosts; takes effect at the next start on h2; failed on h3: port: "
        "is not a number"
    )
    assert tally_acknowledgements(members, revision=7).failed == (("h3", "port: is not a number"),)
    assert "waiting for h1, h2, h3 to acknowledge" in str(
        tally_acknowledgements(members, revision=8)
    )
    assert "a newer version is applied on h1, h2, h3" in str(
        tally_acknowledgements(members, revision=6)
    )
    assert str(tally_acknowledgements([], revision=7)) == "applied on 0 of 0 hosts"


def test_duplicate_host_names_get_an_id_suffix() -> None:
    assert format_member_names(
        [member(ME, hostname="a"), member(PEER, hostname="b"), member(THIRD, hostname="a")]
    ) == [
        f"a ({ME.id.hex()[:8]})",
        "b",
        f"a ({THIRD.id.hex()[:8]})",
    ]
