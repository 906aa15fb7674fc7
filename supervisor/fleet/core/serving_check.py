"""Check the hosts' reports against the census, because a report may be stale or know too little.

A host reports a service as converged once it has started. That counts only while the service
serves, has its group's version of the configuration, and is not waiting to restart. A service that
a host should no longer run counts only while it is *retained*, which means that the rollouts of the
edit that removes it have yet to succeed.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping, Sequence
from typing import Final

from msgspec import Struct
from msgspec.structs import replace

from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.service_statuses import build_pending
from supervisor.fleet.core.status_types import Convergence, FleetHost, FleetService
from supervisor.model.groups.census import GroupMember, TurnStep

NOT_SERVING: Final = build_pending("is not serving, or waits to restart")
BEHIND: Final = build_pending("catching up with its group")
NOT_UNLOADED: Final = build_pending("unloading")


class Expectation(Struct, frozen=True, kw_only=True):
    """What a declared service must be doing on each of its hosts."""

    version: int | None  # None if no rollout selects the version of its configuration.
    must_serve: bool
    members: Sequence[GroupMember]  # The reachable members of its group.


def require_serving(
    hosts: Sequence[FleetHost],
    declaration: Declaration,
    expectations: Mapping[str, Expectation],
    retained: Collection[str],
) -> list[FleetHost]:
    """Return the hosts with corrected statuses. `expectations` omits services in a rollout."""
    members = {
        (name, member.sys.member_id): member
        for name, expectation in expectations.items()
        for member in expectation.members
    }
    corrected = []
    for host in hosts:
        assigned, statuses = set(declaration.list_services(host.roles)), dict(host.services)
        for name, status in host.services.items():
            if status.state is not Convergence.CONVERGED:
                continue
            if name not in assigned and name not in retained:
                statuses[name] = NOT_UNLOADED
            elif name in assigned and name in expectations:
                member = members.get((name, host.member_id))
                statuses[name] = _check_status(status, expectations[name], member)
        corrected.append(replace(host, services=statuses))
    return corrected


def _check_status(
    status: FleetService, expectation: Expectation, member: GroupMember | None
) -> FleetService:
    # A service has no version until its first start, or if its group has never needed a switch.
    has_other_version = status.version is not None and status.version != expectation.version
    if expectation.version is not None and has_other_version:
        return BEHIND
    if not expectation.must_serve:
        return status
    if member is None:
        return NOT_SERVING
    is_waiting = member.turn is not None and member.turn.step is TurnStep.WAITING
    if member.serving and not is_waiting:
        return status
    return NOT_SERVING if member.failure is None else build_pending(member.failure.reason)
