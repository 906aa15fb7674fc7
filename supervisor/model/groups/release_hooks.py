"""Decide which member of a group runs a release hook.

A release hook is a script, such as a database migration, that runs once per release for the whole
group. Each host publishes the state of its own hooks in the replicated record (a "fact")
`member/<id>/release-hooks`.

- Only one member runs a hook at a time, regardless of the release. Waiting members proceed in the
  order of their IDs.
- A member first announces that it is waiting, and checks the other members only after they have
  received the announcement. Two members that start together therefore see each other.
- Once a member has run the hook for a release, the others skip it if their strategy is rolling.
- Members that cannot reach each other both run the hook. No quorum is required, because a single
  host must be able to start.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from enum import StrEnum
from functools import lru_cache
from hashlib import blake2b
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import InputError
from steadlib.limits import RING_FACT_MAX
from steadlib.wire import decode_map, encode
from supervisor.gossip.messages import MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.groups.fact_view import read_group_fact
from supervisor.model.spec.spec import ServiceGroup

RELEASE_HOOKS: Final = "release-hooks"  # The name of the fact.


class HookState(StrEnum):
    """The state of a release hook on one member."""

    RUNNING = "runs"
    WAITING = "waits"  # Waiting until no other member is running a hook.
    DONE = "done"  # Finished for the member's latest release that has a hook.


class HookReport(Struct, frozen=True):
    """A member's hook state. `release` is the hash returned by `hash_release`."""

    step: HookState
    release: str = ""


def hash_release(release: Ident | str) -> str:
    return blake2b(str(release).encode(), digest_size=8).hexdigest()


def is_done(release: Ident, others: Mapping[MemberId, HookReport]) -> bool:
    """Return whether another member has already run this release's hook."""
    return HookReport(HookState.DONE, hash_release(release)) in others.values()


def find_blocking_member(me: MemberId, others: Mapping[MemberId, HookReport]) -> MemberId | None:
    """Return the member that this host must wait for, or None if its hook can start."""
    running = [member for member, report in others.items() if report.step is HookState.RUNNING]
    waiting = [
        member
        for member, report in others.items()
        if report.step is HookState.WAITING and member < me
    ]
    return min(running or waiting, default=None)


def write(reports: Mapping[ServiceGroup, HookReport]) -> bytes:
    """Encode the fact. If it is too large, finished hooks are dropped first."""
    finished_last = sorted(reports.items(), key=lambda item: item[1].step == HookState.DONE)
    rows = [[str(group), str(report.step), report.release] for group, report in finished_last]
    while len(body := encode({"rows": rows})) > RING_FACT_MAX:
        rows.pop()
    return body


@lru_cache(maxsize=1024)
def read(body: bytes) -> Mapping[str, HookReport]:
    """Parse the reports by group, skipping malformed rows and unknown states."""
    try:
        rows = decode_map(body, subject=RELEASE_HOOKS, limit=RING_FACT_MAX).get("rows")
    except InputError:
        return {}
    if not isinstance(rows, list):
        return {}
    valid_rows = [row for row in rows if isinstance(row, list) and len(row) == 3]
    return {
        str(group): HookReport(HookState(step), str(release))
        for group, step, release in valid_rows
        if str(step) in set(HookState)
    }


def read_hook_reports(
    records: Records, members: Iterable[MemberId], group: ServiceGroup
) -> dict[MemberId, HookReport]:
    """Return the hook reports of these members for one group."""
    reports: dict[MemberId, HookReport] = {}
    for member in members:
        record = read_group_fact(records, member, RELEASE_HOOKS, str(group))
        if record is None or record.body is None:
            continue
        report = read(record.body).get(str(group))
        if report is not None:
            reports[member] = report
    return reports
