"""Whatever another member writes into the ring: it is understood, or refused as input. Anything
else would end every supervisor that reads it, and again after each restart, since documents are on
disk.
"""

from __future__ import annotations

import copy
import random
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import replace
from typing import Any

import pytest

from steadlib.errors import InputError
from steadlib.wire import decode, encode
from supervisor.base import clock
from supervisor.cluster.lease.core import documents
from supervisor.cluster.lease.core.lease import Electorate, Lease, LeaseOrders, Phase, Snapshot
from supervisor.cluster.rollout import freeze
from supervisor.cluster.rollout.core import document, status
from supervisor.cluster.rollout.core.decide import decide
from supervisor.cluster.rollout.core.document import (
    Mode,
    QuarantinedRelease,
    Result,
    RolloutOutcome,
)
from supervisor.cluster.rollout.core.progress import View
from supervisor.cluster.rollout.core.steps import MemberReport, RolloutStep
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.model.groups import facts
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.spec.update_policy import read as read_policy
from supervisor.model.spec.windows import explain_closed_windows
from tests.support.ring import records
from tests.support.rollouts.foreign_records import record
from tests.support.rollouts.situations import CHANGE, IDS, NEW, decided, me, report

GROUP = ServiceGroup("web", "default")
FULL = {
    "windows": ["mon-fri 09:00-17:00 Europe/Berlin"],
    "absent": "skip-after 10m up to 10%",
    "max_unavailable": "25%",
    "canary": 1,
}
POLICY = read_policy(FULL, "policy")
WHOLE = replace(
    CHANGE,
    policy=POLICY,
    skipped=(RolloutOutcome(bytes(16), "h9", "absent", "silent"),),
    quarantine=(QuarantinedRelease(NEW.release, "it crashed", 1.0),)
    if NEW.release is not None
    else (),
)
NASTY: tuple[Any, ...] = (
    *(
        None,
        True,
        0,
        -1,
        1,
        1 << 62,
        (1 << 62) - 1,
        1 << 63,
        -(1 << 63),
        1e11,
        1e300,
        float("inf"),
        -0.0,
    ),
    *(
        "",
        "x",
        "0000001" + "9" * 5000,
        "9" * 4400,
        "999999999d" * 300,
        "0s",
        "\x00",
        "é" * 200,
        "\u2028",
        "wait",
        "back",
        "done",
        "left",
    ),
    *(
        "skip-after 10m up to 0000001" + "9" * 5000,
        "sun 02:00-03:00 localtime",
        "mon 00:00-24:00 Etc/GMT+12",
        "t/web/1/99999999999999",
    ),
    *(b"", b"a" * 16, [], {}, [[]], [1], {"a": 1}),
)


def read_change(body: bytes) -> None:
    """As a member decides by it, and as people are shown it."""
    change = document.read(record(document.key_of(GROUP), body), GROUP)
    for step in RolloutStep:
        for view in (
            View(health=dict.fromkeys(IDS, MemberHealth.ALIVE)),
            View(
                health=dict.fromkeys(IDS, MemberHealth.DEAD), unreachable_s=dict.fromkeys(IDS, 1e6)
            ),
        ):
            decide(
                change,
                me(
                    step,
                    mark=change.revision_id,
                    turn_blocked_reason=explain_closed_windows(change.policy.windows, 1.7e9),
                ),
                view,
            )
    stands = status.assess_rollout(change, View(), 10.0)
    status.build_event(change, View(), stands)
    change.policy.describe()
    status.build_member_rows(change, View())
    status.build_history([change], clock.format_timestamp)
    assert [
        clock.format_timestamp(at)
        for at in (
            change.proposed_at,
            change.ended_at,
            *(bad.quarantined_at for bad in change.quarantine),
        )
    ]
    change.body()


def read_report(body: bytes) -> None:
    said = MemberReport.parse(body, "report")
    decided(
        me(RolloutStep.PREPARED), View(reports={IDS[1]: said}, health={IDS[1]: MemberHealth.ALIVE})
    )
    status.build_member_rows(CHANGE, View(reports={IDS[1]: said}))


def read_member(body: bytes) -> None:
    found = facts.parse_service_fact(
        record(f"member/{records.PEER.id.hex()}/service/{GROUP}", body)
    )
    if found.policy is not None:
        explain_closed_windows(found.policy.windows, 1.7e9)


def read_snapshot(body: bytes) -> None:
    """And what an elector makes of it can be read by the others: else it would have no vote any
    more.
    """
    said, lease = (
        documents.read_snapshot(record("x", body)),
        Lease(
            IDS[0], Electorate(1, tuple(IDS)), promised=0, now=0.0, rng=random.Random(1), fresh=True
        ),
    )
    for second in range(60):
        lease.update(
            float(second),
            {IDS[1]: said} if said is not None else {},
            LeaseOrders(),
            suitability=0,
            alive=frozenset(IDS),
        )
        assert (
            documents.read_snapshot(record("x", documents.encode_snapshot(lease.state)))
            == lease.state
        )


def read_freeze(body: bytes) -> None:
    class Shelf:
        def get(self, key: str) -> Record:
            return record(key, body)

    freeze.describe_freeze(Shelf(), GROUP, 1.7e9)  # type: ignore[arg-type]  all that is asked of it


KINDS: dict[str, tuple[bytes, Callable[[bytes], None]]] = {
    "change": (WHOLE.body(), read_change),
    "change that is over": (
        replace(WHOLE, mode=Mode.UNDO)
        .with_result(Result.DONE, [RolloutOutcome(IDS[0], "h1", "done", "")])
        .body(),
        read_change,
    ),
    "report": (report(RolloutStep.DONE).body(), read_report),
    "member": (
        facts.encode_service_fact(
            records.member(strategy="rolling", policy=POLICY, exports={"port": 1})
        ),
        read_member,
    ),
    "snapshot": (
        documents.encode_snapshot(Snapshot(electorate=1, phase=Phase.PREPARE, round=5, promised=5)),
        read_snapshot,
    ),
    "freeze": (freeze.Freeze(until=1.8e9, author="ann", reason="a match").body(), read_freeze),
}


def places(value: Any, at: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Of everything in a body."""
    yield at
    for key, item in (
        value.items()
        if isinstance(value, dict)
        else enumerate(value)
        if isinstance(value, list)
        else ()
    ):
        yield from places(item, (*at, key))


def with_other(value: Any, place: tuple[Any, ...], new: Any) -> Any:
    if not place:
        return new
    made = copy.deepcopy(value)
    inner = made
    for key in place[:-1]:
        inner = inner[key]
    inner[place[-1]] = new
    return made


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_no_value_in_a_foreign_body_ends_a_supervisor(kind: str) -> None:
    """Each value of a body replaced by some of those that have broken something somewhere."""
    replace_each(kind, 6)


@pytest.mark.slow
@pytest.mark.timeout(600)
def test_nor_does_any_other_value() -> None:
    """Each by all of them."""
    for kind in KINDS:
        replace_each(kind, len(NASTY))


def replace_each(kind: str, count: int) -> None:
    body, read = KINDS[kind]
    read(body)
    value = decode(body, thing=kind)
    generator = random.Random(1)
    for place in places(value):
        for nasty in generator.sample(NASTY, count):
            with suppress(InputError):
                read(encode(with_other(value, place, nasty)))
