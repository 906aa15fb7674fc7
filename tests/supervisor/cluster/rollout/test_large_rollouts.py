"""Rollouts of more members than earlier versions read: their document, and which ones are
refused.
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
    ROLLOUT_LEGACY_MEMBERS_MAX,
    ROLLOUT_MEMBERS_MAX,
    ROLLOUT_ROSTER_MAX,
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
    OlderMemberError,
    RolloutCandidate,
    build_undo_rollout,
    propose,
)
from supervisor.cluster.rollout.core.simulation import MemberProfile, simulate_rollout
from supervisor.gossip.messages import MemberHealth
from supervisor.model.groups.facts import SUPPORTED_FEATURES, HostVersion
from supervisor.model.groups.packed_rollout import UNPACKED_BYTES_MAX
from supervisor.model.spec.update_policy import Policy
from tests.support.rollouts.large_rollouts import of
from tests.support.rollouts.records import record
from tests.support.rollouts.situations import CHANGE, NEW, OLD

EARLIER = HostVersion("0.1.0", frozenset({"alarms"}))


def read_back(change: Rollout) -> Rollout:
    return dataclasses.replace(
        document.read(record(change.body()), change.group), revision_id=change.revision_id
    )


def crowd(
    count: int, health: MemberHealth = MemberHealth.ALIVE, **more: Any
) -> list[RolloutCandidate]:
    return [
        RolloutCandidate(
            id=bytes([health]) + n.to_bytes(15, "big"),
            name=f"h{health:d}-{n}",
            health=health,
            **more,
        )
        for n in range(count)
    ]


def proposed(candidates: list[RolloutCandidate]) -> Rollout:
    return propose(
        CHANGE.group,
        NEW,
        before=None,
        candidates=candidates,
        policy=Policy(),
        change_id="x",
        by="",
        why="",
        at=0.0,
    )


def test_a_rollout_of_a_thousand_members_is_read_as_it_was_written() -> None:
    """With whole names, open and ended."""
    change = of(1000)
    change = change.with_member_skipped(change.roster[5].id, "it is unreachable", absent=True)
    steps = [("failed", "it crashed"), *[("reverted", "")] * 998]
    ended = change.with_result(
        Result.ROLLED_BACK,
        (
            RolloutOutcome(seat.id, seat.name, *step)
            for seat, step in zip(change.roster, steps, strict=True)
        ),
    )
    assert (read_back(change), read_back(ended)) == (change, ended)


def test_up_to_256_members_are_listed_as_earlier_versions_read_them() -> None:
    change = of(ROLLOUT_LEGACY_MEMBERS_MAX)
    rows = decode(change.body(), thing="it")["roster"]
    assert rows == [
        [seat.id, seat.name, *([7] if seat.membership_epoch else [])] for seat in change.roster
    ]


def test_earlier_versions_find_no_mode_in_a_larger_one() -> None:
    """They then say that they are older, and change nothing. Skipped members count."""
    change = of(ROLLOUT_LEGACY_MEMBERS_MAX + 1)
    assert decode(
        change.with_member_skipped(change.roster[0].id, "", absent=True).body(), thing="it"
    ).keys() == {"id", "attempt", "packed"}


def test_the_largest_rollout_can_be_ended_whatever_its_members_are_called() -> None:
    """Texts that do not compress: ids stand for the names, and the first reasons stay."""
    chance = Random(1)

    def noise(length: int) -> str:
        return "".join(chance.choices([*map(chr, range(33, 127))], k=length))

    roster = tuple(
        RosterEntry(chance.randbytes(16), noise(48), chance.randrange(1 << 32))
        for _ in range(ROLLOUT_ROSTER_MAX)
    )
    outcomes = [
        RolloutOutcome(seat.id, seat.name, chance.choice(["failed", "sick", "left"]), noise(40))
        for seat in roster
    ]
    outcomes[:16] = [replace(each, step="failed", reason=noise(300)) for each in outcomes[:16]]
    bad = tuple(
        QuarantinedRelease(Ident("t", "web", "1.0", f"{number:014d}"), noise(300), 1.0)
        for number in range(16)
    )
    texts: dict[str, Any] = {
        name: noise(300)
        for name in (
            "author",
            "proposal_reason",
            "command_reason",
            "alarm_reason",
            "replaced_steps_summary",
        )
    }
    policy = Policy(alarms=tuple(noise(255) for _ in range(10)))
    made = dataclasses.replace(
        CHANGE, roster=roster, outcomes=tuple(outcomes), quarantine=bad, policy=policy, **texts
    )
    assert len(made.body()) <= RING_CONFIG_MAX
    found = read_back(made)
    assert found.roster == tuple(replace(seat, name=seat.id.hex()[:8]) for seat in roster)
    assert [each.step for each in found.outcomes] == [each.step for each in outcomes]
    assert found.outcomes[15].reason == outcomes[15].reason


@pytest.mark.parametrize(
    "damage",
    [
        lambda _: 7,
        lambda _: b"no zlib",
        lambda value: zlib.compress(encode(value))[:-5],
        lambda value: zlib.compress(
            encode({**value, "more": [bytes(UNPACKED_BYTES_MAX // 2)] * 2})
        ),
        lambda value: zlib.compress(encode({**value, "ids": value["ids"][:-1]})),
        lambda value: zlib.compress(encode({**value, "ids": bytes(len(value["ids"]))})),
        lambda value: zlib.compress(encode({**value, "names": value["names"][1:]})),
        lambda value: zlib.compress(encode({**value, "steps": [[1]] * len(value["steps"])})),
        lambda value: zlib.compress(encode({**value, "seats": -1})),
    ],
)
def test_a_damaged_document_is_refused_in_words(damage: Any) -> None:
    outer = decode(of(ROLLOUT_LEGACY_MEMBERS_MAX + 1).body(), thing="it")
    value = decode(zlib.decompress(outer["packed"]), thing="it")
    with pytest.raises(InputError):
        document.read(record(encode({**outer, "packed": damage(value)})), CHANGE.group)


def test_only_reachable_members_count_for_the_limit() -> None:
    """Unreachable ones stay in the roster: they may be in the turn of an earlier rollout."""
    lost = crowd(100, MemberHealth.DEAD)
    assert (
        len(proposed([*crowd(ROLLOUT_MEMBERS_MAX), *lost, *crowd(5, MemberHealth.DEPARTED)]).roster)
        == ROLLOUT_MEMBERS_MAX + 100
    )
    with pytest.raises(LimitError, match="1,025 reachable members") as caught:
        proposed([*crowd(ROLLOUT_MEMBERS_MAX + 1), *lost])
    assert "stead svc load ORIGIN/web --group NAME --force" in caught.value.next


def test_a_large_group_is_not_rehearsed() -> None:
    """That would occupy its supervisor for hours. The hint names the target: without one the head
    of the channel is rolled out.
    """
    change = dataclasses.replace(of(257), target=dataclasses.replace(NEW, config=7))
    with pytest.raises(LimitError, match="a simulation supports at most 256") as caught:
        simulate_rollout(
            change,
            [
                MemberProfile(id=seat.id, name=seat.name, running_state=OLD)
                for seat in change.roster
            ],
            [],
            [],
        )
    assert (
        f"stead rollout start {change.group} --release {NEW.release} --config 7 --canary 1"
        in caught.value.next
    )


def test_a_roster_that_is_full_of_lost_hosts_names_the_command_that_removes_them() -> None:
    with pytest.raises(LimitError, match="2,048 unreachable") as caught:
        proposed([*crowd(1), *crowd(ROLLOUT_ROSTER_MAX, MemberHealth.DEAD)])
    assert "stead ring depart" in caught.value.next


def test_a_member_that_cannot_read_it_refuses_a_large_rollout_and_a_large_rollback() -> None:
    old = RolloutCandidate(id=b"o" * 16, name="old", version=EARLIER)
    others = crowd(
        ROLLOUT_LEGACY_MEMBERS_MAX, version=HostVersion("0.1.0", frozenset(SUPPORTED_FEATURES))
    )
    assert (
        len(proposed([old, *others[1:]]).roster)
        == len(proposed([replace(old, health=MemberHealth.DEPARTED), *others]).roster)
        == 256
    )
    with pytest.raises(
        OlderMemberError,
        match=r"old runs Stead 0\.1\.0, which does not support rollouts with more than 256",
    ) as caught:
        proposed([old, *others])
    assert caught.value.next == "run `stead sup upgrade` on old"
    with pytest.raises(OlderMemberError) as caught:
        build_undo_rollout(
            CHANGE,
            OLD,
            candidates=[replace(old, health=MemberHealth.DEAD), *others],
            change_id="y",
            by="",
            why="",
            proposed_at=0.0,
        )
    assert "stead ring depart old" in caught.value.next
