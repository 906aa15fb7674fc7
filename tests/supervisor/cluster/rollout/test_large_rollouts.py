"""Tests for the document format and size limits of rollouts with more than 256 members.

These rollouts use a compressed format that older Stead versions cannot read.
"""

from __future__ import annotations

import dataclasses
import zlib
from random import Random
from typing import Any

import pytest
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import InputError, LimitError
from steadlib.limits import (
    RING_CONFIG_MAX,
    ROLLOUT_MEMBERS_MAX,
    ROLLOUT_ROSTER_MAX,
    ROLLOUT_UNPACKED_MEMBERS_MAX,
)
from steadlib.wire import decode, encode
from supervisor.cluster.rollout.core import document
from supervisor.cluster.rollout.core.document import (
    QuarantinedRelease,
    Result,
    Rollout,
    RolloutOutcome,
    RosterEntry,
)
from supervisor.cluster.rollout.core.proposal import (
    RolloutCandidate,
    propose,
)
from supervisor.features.simulate.core.simulation import MemberProfile, simulate_rollout
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.packed_rollout import UNPACKED_BYTES_MAX
from supervisor.model.spec.update_policy import Policy
from tests.support.rollouts.decision_inputs import NEW, OLD, ROLLOUT
from tests.support.rollouts.large_rollouts import make_large_rollout
from tests.support.rollouts.records import make_rollout_record


def round_trip(rollout: Rollout) -> Rollout:
    return dataclasses.replace(
        document.read(make_rollout_record(rollout.body()), rollout.group),
        revision_id=rollout.revision_id,
    )


def make_candidates(
    count: int, health: MemberHealth = MemberHealth.ALIVE, **fields: Any
) -> list[RolloutCandidate]:
    return [
        RolloutCandidate(
            id=bytes([health]) + n.to_bytes(15, "big"),
            name=f"h{health:d}-{n}",
            health=health,
            **fields,
        )
        for n in range(count)
    ]


def propose_rollout(candidates: list[RolloutCandidate]) -> Rollout:
    return propose(
        ROLLOUT.group,
        NEW,
        before=None,
        candidates=candidates,
        policy=Policy(),
        change_id="x",
        by="",
        why="",
        at=0.0,
    )


def test_rollout_of_a_thousand_members_round_trips() -> None:
    """Host names are kept in full, in both open and finished rollouts."""
    rollout = make_large_rollout(1000)
    rollout = rollout.with_member_skipped(rollout.roster[5].id, "it is unreachable", absent=True)
    # After the skip, 999 members remain.
    steps = [("failed", "it crashed"), *[("reverted", "")] * 998]
    ended = rollout.with_result(
        Result.ROLLED_BACK,
        (
            RolloutOutcome(entry.id, entry.name, *step)
            for entry, step in zip(rollout.roster, steps, strict=True)
        ),
    )
    assert (round_trip(rollout), round_trip(ended)) == (rollout, ended)


def test_up_to_256_members_use_the_legacy_format() -> None:
    rollout = make_large_rollout(ROLLOUT_UNPACKED_MEMBERS_MAX)
    # A row includes the membership epoch only if it is set. The sample's epochs are 0 or 7. `thing`
    # only names the data in error messages.
    rows = decode(rollout.body(), thing="it")["roster"]
    assert rows == [
        [entry.id, entry.name, *([7] if entry.membership_epoch else [])] for entry in rollout.roster
    ]


def test_larger_rollout_omits_the_legacy_fields() -> None:
    """Older versions then report that they are outdated and change nothing.

    Skipped members count toward the size.
    """
    rollout = make_large_rollout(ROLLOUT_UNPACKED_MEMBERS_MAX + 1)
    assert decode(
        rollout.with_member_skipped(rollout.roster[0].id, "", absent=True).body(), thing="it"
    ).keys() == {"id", "attempt", "packed"}


def test_largest_rollout_fits_its_record_with_incompressible_text() -> None:
    """IDs replace the host names, and the first failure reasons are kept."""
    rng = Random(1)

    def random_text(length: int) -> str:
        return "".join(rng.choices([*map(chr, range(33, 127))], k=length))

    roster = tuple(
        RosterEntry(rng.randbytes(16), random_text(48), rng.randrange(1 << 32))
        for _ in range(ROLLOUT_ROSTER_MAX)
    )
    outcomes = [
        RolloutOutcome(
            entry.id, entry.name, rng.choice(["failed", "sick", "left"]), random_text(40)
        )
        for entry in roster
    ]
    # The first 16 members fail with long reasons, and the quarantine list is full.
    outcomes[:16] = [
        replace(outcome, step="failed", reason=random_text(300)) for outcome in outcomes[:16]
    ]
    quarantine = tuple(
        QuarantinedRelease(Ident("t", "web", "1.0", f"{number:014d}"), random_text(300), 1.0)
        for number in range(16)
    )
    texts: dict[str, Any] = {
        name: random_text(300)
        for name in (
            "author",
            "proposal_reason",
            "command_reason",
            "alarm_reason",
            "replaced_steps_summary",
        )
    }
    policy = Policy(alarms=tuple(random_text(255) for _ in range(10)))
    largest = dataclasses.replace(
        ROLLOUT,
        roster=roster,
        outcomes=tuple(outcomes),
        quarantine=quarantine,
        policy=policy,
        **texts,
    )
    assert len(largest.body()) <= RING_CONFIG_MAX
    parsed = round_trip(largest)
    assert parsed.roster == tuple(replace(entry, name=entry.id.hex()[:8]) for entry in roster)
    assert [outcome.step for outcome in parsed.outcomes] == [outcome.step for outcome in outcomes]
    assert parsed.outcomes[15].reason == outcomes[15].reason


@pytest.mark.parametrize(
    "damage",
    [
        # The compressed data has the wrong type, is invalid, is truncated or unpacks too large.
        lambda _: 7,
        lambda _: b"no zlib",
        lambda value: zlib.compress(encode(value))[:-5],
        lambda value: zlib.compress(
            encode({**value, "more": [bytes(UNPACKED_BYTES_MAX // 2)] * 2})
        ),
        # The content has a truncated ID, duplicate IDs, a missing name or an invalid field.
        lambda value: zlib.compress(encode({**value, "ids": value["ids"][:-1]})),
        lambda value: zlib.compress(encode({**value, "ids": bytes(len(value["ids"]))})),
        lambda value: zlib.compress(encode({**value, "names": value["names"][1:]})),
        lambda value: zlib.compress(encode({**value, "steps": [[1]] * len(value["steps"])})),
        lambda value: zlib.compress(encode({**value, "seats": -1})),
    ],
)
def test_corrupt_document_raises_input_error(damage: Any) -> None:
    outer = decode(make_large_rollout(ROLLOUT_UNPACKED_MEMBERS_MAX + 1).body(), thing="it")
    value = decode(zlib.decompress(outer["packed"]), thing="it")
    with pytest.raises(InputError):
        document.read(
            make_rollout_record(encode({**outer, "packed": damage(value)})), ROLLOUT.group
        )


def test_only_reachable_members_count_for_the_limit() -> None:
    """Unreachable members stay in the roster, because an earlier rollout may be updating them."""
    lost = make_candidates(100, MemberHealth.DEAD)
    assert (
        len(
            propose_rollout(
                [
                    *make_candidates(ROLLOUT_MEMBERS_MAX),
                    *lost,
                    *make_candidates(5, MemberHealth.DEPARTED),
                ]
            ).roster
        )
        == ROLLOUT_MEMBERS_MAX + 100
    )
    with pytest.raises(LimitError, match="1,025 reachable members") as caught:
        propose_rollout([*make_candidates(ROLLOUT_MEMBERS_MAX + 1), *lost])
    # An error's `next` is the step that it suggests to the user.
    assert "stead svc load ORIGIN/web --group NAME --force" in caught.value.next


def test_simulation_of_a_large_group_is_refused() -> None:
    """It would occupy the supervisor for hours.

    The hint includes the target, because the command would otherwise deploy the channel's latest
    release.
    """
    rollout = dataclasses.replace(
        make_large_rollout(257), target=dataclasses.replace(NEW, config=7)
    )
    with pytest.raises(LimitError, match="a simulation supports at most 256") as caught:
        simulate_rollout(
            rollout,
            [
                MemberProfile(id=entry.id, name=entry.name, running_state=OLD)
                for entry in rollout.roster
            ],
            [],
            [],
        )
    assert (
        f"stead rollout start {rollout.group} --release {NEW.release} --config 7 --canary 1"
        in caught.value.next
    )


def test_a_roster_that_is_full_of_lost_hosts_names_the_command_that_removes_them() -> None:
    with pytest.raises(LimitError, match="2,048 unreachable") as caught:
        propose_rollout(
            [*make_candidates(1), *make_candidates(ROLLOUT_ROSTER_MAX, MemberHealth.DEAD)]
        )
    assert "stead ring depart" in caught.value.next
