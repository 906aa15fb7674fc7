"""Determine whether a newly started supervisor has received all other members' facts.

Facts are the replicated records in which each host describes itself and its services. The facts of
other members are not stored on disk, so a supervisor knows no members when it starts. Files
rendered at that point would lack the addresses of dependencies (binds) and peers. They would be
rendered again a moment later, and the service would restart each time.

- Until the initial sync is complete, running services are left unchanged and none are started. It
  is complete when every reachable member has published its host and all of its services.
- A new member that has peer addresses also waits, because its group may be in the middle of a
  rollout. A host without peers does not wait.
- The wait has a time limit (ACQUAINTANCE_S). A service that uses rolling updates and has never run
  on this host waits longer (FIRST_JOIN_S) for the peers named with `--join`, because the newest
  release on disk may be one that the group has just rolled back. A host that has just created the
  ring skips this longer wait (see storage/new_ring.py).
"""

from __future__ import annotations

from collections.abc import Collection

from steadlib.errors import InputError
from supervisor.gossip.messages import MemberId
from supervisor.gossip.records.records import Records
from supervisor.model.groups import facts
from supervisor.model.groups.fact_view import count_facts, read_host_fact


def is_sync_complete(
    records: Records, others: Collection[MemberId], *, expects_peers: bool
) -> bool:
    """Return whether the initial sync is complete.

    `others` holds the other reachable members, and `expects_peers` says whether there should be
    any.
    """
    if not others:
        return not expects_peers
    return all(has_all_facts(records, member) for member in others)


def has_all_facts(records: Records, member: MemberId) -> bool:
    """Return whether all of a member's facts have arrived.

    Also return True if its host fact is invalid, so that the member is not waited for.
    """
    host_fact = read_host_fact(records, member, facts.HOST_FACT_NAME)
    if host_fact is None:
        return False
    try:
        service_count = facts.read_service_count(host_fact)
    except InputError:
        return True
    return count_facts(records, member, facts.SERVICE_FACT_PREFIX) == service_count
