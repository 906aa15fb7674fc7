"""Mutation tests for the records that a supervisor receives from other ring members.

Each record must be parsed or rejected with an InputError. Any other exception would crash every
supervisor that reads the record, and again after each restart, because records are stored on disk.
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
from tests.support.rollouts.decision_inputs import (
    IDS,
    NEW,
    ROLLOUT,
    decide_for,
    local_member,
    report,
)
from tests.support.rollouts.foreign_records import make_unsigned_record

GROUP = ServiceGroup("web", "default")
POLICY_FIELDS = {
    "windows": ["mon-fri 09:00-17:00 Europe/Berlin"],
    "absent": "skip-after 10m up to 10%",
    "max_unavailable": "25%",
    "canary": 1,
}
POLICY = read_policy(POLICY_FIELDS, "policy")
FULL_ROLLOUT = replace(
    ROLLOUT,
    policy=POLICY,
    skipped=(RolloutOutcome(bytes(16), "h9", "absent", "silent"),),
    quarantine=(QuarantinedRelease(NEW.release, "it crashed", 1.0),)
    if NEW.release is not None
    else (),
)
EDGE_CASES: tuple[Any, ...] = (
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


def read_rollout(body: bytes) -> None:
    """Parse a rollout document, and run the decision and status code on it."""
    rollout = document.read(make_unsigned_record(document.key_of(GROUP), body), GROUP)
    for step in RolloutStep:
        for view in (
            View(health=dict.fromkeys(IDS, MemberHealth.ALIVE)),
            View(
                health=dict.fromkeys(IDS, MemberHealth.DEAD), unreachable_s=dict.fromkeys(IDS, 1e6)
            ),
        ):
            decide(
                rollout,
                local_member(
                    step,
                    revision_id=rollout.revision_id,
                    turn_blocked_reason=explain_closed_windows(rollout.policy.windows, 1.7e9),
                ),
                view,
            )
    assessment = status.assess_rollout(rollout, View(), 10.0)
    status.build_event(rollout, View(), assessment)
    rollout.policy.describe()
    status.build_member_rows(rollout, View())
    status.build_history([rollout], clock.format_timestamp)
    assert [
        clock.format_timestamp(at)
        for at in (
            rollout.proposed_at,
            rollout.ended_at,
            *(bad.quarantined_at for bad in rollout.quarantine),
        )
    ]
    rollout.body()


def read_report(body: bytes) -> None:
    member_report = MemberReport.parse(body, "report")
    decide_for(
        local_member(RolloutStep.PREPARED),
        View(reports={IDS[1]: member_report}, health={IDS[1]: MemberHealth.ALIVE}),
    )
    status.build_member_rows(ROLLOUT, View(reports={IDS[1]: member_report}))


def read_member(body: bytes) -> None:
    member = facts.parse_service_fact(
        make_unsigned_record(f"member/{records.PEER.id.hex()}/service/{GROUP}", body)
    )
    if member.policy is not None:
        explain_closed_windows(member.policy.windows, 1.7e9)


def read_snapshot(body: bytes) -> None:
    """Parse a peer's lease snapshot, and check that the resulting local state round-trips.

    An elector whose state cannot be parsed by its peers would lose its vote.
    """
    snapshot, lease = (
        documents.read_snapshot(make_unsigned_record("x", body)),
        Lease(
            IDS[0], Electorate(1, tuple(IDS)), promised=0, now=0.0, rng=random.Random(1), fresh=True
        ),
    )
    for second in range(60):
        lease.update(
            float(second),
            {IDS[1]: snapshot} if snapshot is not None else {},
            LeaseOrders(),
            suitability=0,
            alive=frozenset(IDS),
        )
        assert (
            documents.read_snapshot(
                make_unsigned_record("x", documents.encode_snapshot(lease.state))
            )
            == lease.state
        )


def read_freeze(body: bytes) -> None:
    class FakeRecords:
        def get(self, key: str) -> Record:
            return make_unsigned_record(key, body)

    freeze.describe_freeze(FakeRecords(), GROUP, 1.7e9)  # type: ignore[arg-type]  # Only get() is used.


KINDS: dict[str, tuple[bytes, Callable[[bytes], None]]] = {
    "change": (FULL_ROLLOUT.body(), read_rollout),
    "change that is over": (
        replace(FULL_ROLLOUT, mode=Mode.UNDO)
        .with_result(Result.DONE, [RolloutOutcome(IDS[0], "h1", "done", "")])
        .body(),
        read_rollout,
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


def iter_paths(value: Any, at: tuple[Any, ...] = ()) -> Iterator[tuple[Any, ...]]:
    """Yield the path of every nested value."""
    yield at
    for key, item in (
        value.items()
        if isinstance(value, dict)
        else enumerate(value)
        if isinstance(value, list)
        else ()
    ):
        yield from iter_paths(item, (*at, key))


def replace_at(value: Any, path: tuple[Any, ...], new: Any) -> Any:
    """Return a copy of `value` with the item at `path` replaced."""
    if not path:
        return new
    mutated = copy.deepcopy(value)
    inner = mutated
    for key in path[:-1]:
        inner = inner[key]
    inner[path[-1]] = new
    return mutated


@pytest.mark.slow
@pytest.mark.parametrize("kind", KINDS)
def test_all_edge_case_values_raise_only_input_errors(kind: str) -> None:
    """Replace each field of a record with each edge-case value, and read the result."""
    body, read = KINDS[kind]
    read(body)
    value = decode(body, thing=kind)
    for path in iter_paths(value):
        for edge_case in EDGE_CASES:
            with suppress(InputError):
                read(encode(replace_at(value, path, edge_case)))
