"""Read the facts that members publish. In a locked ring, only permitted hosts speak for a group.

Any member can publish any fact about itself, and a permit may arrive after the facts that depend on
it. Facts are therefore stored unchecked, and filtered here on every read. A reader that caches the
result must read again when the member's facts or the operator list change.

The census (census_cache.py) applies the same check to service facts. tests/test_fact_view.py keeps
all other code from building a fact's key.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable
from typing import Final, Protocol

from supervisor.gossip.messages import MemberId, Record
from supervisor.gossip.record_types import fact_prefix
from supervisor.gossip.records.records import Records

DEPOT_TOKEN_FACT: Final = "depot-token"  # noqa: S105  This is only its name.
# Facts that count without a permit, by the first part of their names. The threat model says what a
# false one can do.
HOST_FACTS: Final = frozenset(
    {
        # These describe only their author.
        *(
            "at-risk",
            "backup-stores",
            "certificate",
            "ec2",
            "host",
            "identity",
            "role-key",
            "keys",
            "lock",
            "revocations",
        ),
        # These are reports to people. A host must be able to report that it has no permit.
        *("events", "findings", "fleet-findings", "notifications", "release-report", "troubles"),
        # This can only delay the reboots of other hosts.
        "reboot",
        # This can only make downloads from the fleet's depot fail.
        DEPOT_TOKEN_FACT,
        # A reader asks AWS before it acts on these.
        *("targets", "unhealthy-targets"),
        # These are read only from the hosts in an electorate or in a project's record. An elector
        # and the holder of a backup need not run the group.
        *("lease", "projects"),
    }
)


class GroupRow(Protocol):
    @property
    def group(self) -> object: ...


def read_host_fact(records: Records, member: MemberId, name: str) -> Record | None:
    """Return a fact that needs no permit. A withdrawn fact has no body."""
    assert name.partition("/")[0] in HOST_FACTS, f"the fact {name} needs a permit"
    return records.get(fact_prefix(member) + name)


def read_group_fact(records: Records, member: MemberId, name: str, group: str) -> Record | None:
    """Return a fact about a group, or None if its author may not run that group."""
    fact = records.get(fact_prefix(member) + name)
    return fact if fact is not None and records.may_run(fact.author, group) else None


def read_group_rows[Row: GroupRow](
    records: Records, member: MemberId, name: str, parse: Callable[[Record], Iterable[Row]]
) -> tuple[Row, ...]:
    """Parse a fact about several groups, and return the rows of those that its author may run."""
    fact = records.get(fact_prefix(member) + name)
    if fact is None or fact.body is None:
        return ()
    if not records.is_locked:
        return tuple(parse(fact))
    return tuple(row for row in parse(fact) if records.may_run(fact.author, str(row.group)))


def count_facts(records: Records, member: MemberId, prefix: str) -> int:
    """Return how many of a member's facts with this prefix have arrived, permitted or not."""
    return len(records.keys(fact_prefix(member) + prefix))


def list_fact_keys(records: Records, name: str) -> list[str]:
    """Return the keys under which the members' facts of one name appear in the change log."""
    return sorted(fact_prefix(member) + name for member in records.find_members_with_fact(name))
