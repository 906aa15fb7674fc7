"""Choose the host that casts the third vote for a service on two hosts.

Two electors need each other, so the loss of either would stop the leader. Unless the file names the
`electors`, another host of the fleet therefore votes too, without running the service.

- The candidates are the listed hosts, and the instances that have proved an AWS role.
- The present voter stays. Only an instance is replaced because it is unreachable.
- A new voter must be reachable. Listed hosts come before instances, which are replaced more often.
  Hosts without data of the service come first too, because a group cannot begin anew, as from a
  backup, while one of its electors may have its data.
"""

from __future__ import annotations

from collections.abc import Set as AbstractSet

from stead.plan.placement import list_pinned
from stead.plan.ring_state import RingState
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.elector_rules import INSTANCE_ELECTORS


def choose_third_voter(
    name: str, service_hosts: AbstractSet[str], declaration: Declaration, state: RingState
) -> str:
    """Return the member ID of a host other than `service_hosts`, or "" if the fleet has none."""
    group = str(declaration.services[name].parse().service_group)
    pinned = list_pinned(declaration) & state.members.keys()
    instances = state.list_instances(declaration.list_aws_roles())
    candidates = (pinned | instances) - service_hosts
    previous = state.fleet.declaration.electors.get(group)
    # The leader may have replaced the declared voter, so the electorate has the present one.
    voters = set(state.get_group(group).electors) if previous and previous.third_voter else set()
    with_data = {host for row in state.fleet.data if row.service == name for host in row.holders}

    def rank(member: str) -> tuple[bool, bool, bool, bool, str]:
        is_declared = previous is not None and member == previous.third_voter
        is_instance = member not in pinned
        return (member not in voters, not is_declared, is_instance, member in with_data, member)

    usable = set(filter(state.is_reachable, candidates)) | (candidates & pinned & voters)
    if not usable and declaration.list_aws_roles():
        # A missing instance stays declared, so that the leader gives its vote to its successor.
        usable = voters - service_hosts - list_pinned(state.fleet.declaration)
    return min(usable, key=rank, default="")


def runs_on_two_instances(name: str, declaration: Declaration, state: RingState) -> bool:
    """Return whether a service is meant to have two instances. One may be missing just now."""
    service = declaration.services[name]
    group = str(service.parse().service_group)
    running = len(state.list_instances(service.roles) & state.list_reachable())
    electors = state.get_group(group).electors
    previous = state.fleet.declaration.electors.get(group)
    has_third_voter = bool(electors and previous and previous.third_voter)
    if running != 2 and not (running < 2 and has_third_voter):
        return False
    sizes = [declaration.count_instances(role) for role in service.roles]
    if None not in sizes:
        return sum(filter(None, sizes)) == 2
    # The file does not give the size. Three electors of its own mean that an instance is missing.
    return has_third_voter or len(electors) < INSTANCE_ELECTORS
