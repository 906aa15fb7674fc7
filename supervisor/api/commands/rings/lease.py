"""Handle the `stead lease` commands, which manage a group's leader election.

A lease is the time-limited right to lead a group. Each new leader gets a higher *token*, and
`host.leases.leader` returns the leader's member ID and token. Any member of the ring can respond,
and the general rules in table.py apply.

- The first electorate (the set of voting members) is accepted as given. After that it can change by
  only one member at a time, and only once a majority has adopted the previous change. The
  exception is a *recovery*, for which the operator confirms that a majority is lost.
- *Orders* are instructions for a leader, such as to step down, and are stored as ring documents.
  The leader acts on them when it receives them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from msgspec.structs import replace

from steadlib.errors import ConflictError, FormatError, NotFoundError, UnavailableError
from steadlib.limits import LEASE_ELECTORS_MAX, LEASE_S
from supervisor.api.commands.deploy_view import resolve_group
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.lease.core import documents
from supervisor.cluster.lease.core.documents import REVISION_HASH_BITS
from supervisor.cluster.lease.core.lease import (
    NO_MEMBER,
    LeaseOrders,
    find_lagging_electors,
)
from supervisor.cluster.lease.electorate_changes import write_electorate
from supervisor.cluster.lease.recovery import (
    RecoveryPlan,
    describe_loss,
    measure_wait_s,
    plan_recovery,
    recover,
)
from supervisor.gossip.messages import MemberId
from supervisor.model.groups.at_risk import read_risk_reason
from supervisor.model.lifecycle.events import ServiceHealth
from supervisor.model.messages.lease import (
    Election,
    Elections,
    Elector,
    GetElection,
    ListElections,
    PinLeader,
    PromoteLeader,
    RecoveredElection,
    RecoverElection,
    SetElectorate,
    StepDown,
)
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring.lookup import find_member
from supervisor.ring.write_retry import retry_on_stale_write

NO_TOKEN = 0  # Lower than the token of any leader.


@handler()
async def list_elections(host: Host, request: ListElections, _: ProgressCallback) -> Elections:
    return Elections([describe_election(host, group) for group in host.leases.groups()])


@handler(allows_empty_group=True)
async def get_election(host: Host, request: GetElection, _: ProgressCallback) -> Election:
    return describe_election(host, resolve_group(host, request.group))


def describe_election(host: Host, group: ServiceGroup) -> Election:
    leases = host.leases
    electorate = leases.electorate(group)
    orders = leases.orders(group)
    if electorate is None:
        return Election(
            group=str(group),
            leader=None,
            token=None,
            no_leader_reason=leases.explain_no_leader(group),
            electors=[],
        )
    snapshots = leases.snapshots(electorate, group)  # The voting state of each elector.
    reachable = host.ring.get_responsive_member_ids()
    leader = host.leases.leader(group)
    missing = leases.missing_electors(group, electorate)
    electors = []
    for member in electorate.members:
        snapshot = snapshots.get(member)
        voted_for = ""
        if snapshot is not None and snapshot.accepted:
            voted_for = leases.get_member_name(snapshot.holder)
        electors.append(
            Elector(
                host=leases.get_member_name(member),
                reachability="yes" if member in reachable else "no",
                voted_for=voted_for,
                promised_round=snapshot.promised if snapshot is not None else None,
                suitability=snapshot.suits if snapshot is not None else None,
                electorate_version=snapshot.electorate >> REVISION_HASH_BITS
                if snapshot is not None
                else None,
            )
        )
    participant = leases.local_electors.get(group)
    if participant is None and leases.own_member_id in electorate.members:
        local_state = "this host is about to vote"
    elif participant is None:
        local_state = "this host is not a voting member"
    else:
        local_state = participant.voting_error or participant.lease.status_reason
    leader_name = leader_id = token = None
    if leader is not None:
        leader_id, token = leader
        leader_name = leases.get_member_name(bytes.fromhex(leader_id))
    return Election(
        group=str(group),
        leader=leader_name,
        leader_id=leader_id,
        token=token,
        no_leader_reason=leases.explain_no_leader(group) if leader is None else "",
        local_state=local_state,
        has_quorum=not missing,
        missing_voters=[leases.get_member_name(member) for member in missing],
        electorate_version=electorate.revision >> REVISION_HASH_BITS,
        lease_s=electorate.lease_s,
        pinned_host=leases.get_member_name(orders.pinned) if orders.pinned else None,
        electors=electors,
    )


@handler(allows_empty_group=True)
@retry_on_stale_write
async def elect(host: Host, request: SetElectorate, say: ProgressCallback) -> Election:
    """Set the members that vote in a group's leader election."""
    group = resolve_group(host, request.group)
    members = tuple(dict.fromkeys(find_member(host.ring, text).id for text in request.hosts))
    if not members or len(members) > LEASE_ELECTORS_MAX:
        raise FormatError(
            "electorate", f"must have 1 to {LEASE_ELECTORS_MAX} members, got {len(members)}"
        )
    previous = host.leases.electorate(group)
    if previous is not None and set(previous.members) == set(members):
        return describe_election(host, group)
    if previous is not None:
        check_electorate_change(host, group, members)
    await write_electorate(host.leases, group, members, is_requested=True)
    host.journal.write(
        "lease", group.service, f"electorate set to {len(members)} members", group=str(group)
    )
    if not host.census.members(group) and group.service not in host.services:
        say(progress.warning(f"no host runs {group} yet"))
    if len(members) % 2 == 0:
        say(
            progress.warning(
                f"{len(members)} voting members tolerate no more failures than {len(members) - 1}; "
                "use an odd number"
            )
        )
    return describe_election(host, group)


def check_electorate_change(host: Host, group: ServiceGroup, members: tuple[MemberId, ...]) -> None:
    """Raise ConflictError if the change could allow two disjoint majorities."""
    current = host.leases.electorate(group)
    assert current is not None
    if len(set(current.members) ^ set(members)) > 1:
        raise ConflictError(
            f"electorate of {group}",
            "can only change by one member at a time, because otherwise two leaders could be "
            "elected",
            next="add or remove one member per command",
        )
    if lagging := find_lagging_electors(current, host.leases.snapshots(current, group)):
        lagging_names = ", ".join(host.leases.get_member_name(member) for member in lagging)
        raise ConflictError(
            f"electorate of {group}",
            f"the previous change has not reached a majority yet; waiting for {lagging_names}",
            next="try again in a moment",
        )


@handler(allows_empty_group=True)
async def recover_election(
    host: Host, request: RecoverElection, say: ProgressCallback
) -> RecoveredElection:
    """Give a group new electors in place of a lost majority, and wait for its leader."""
    group, leases = resolve_group(host, request.group), host.leases
    if leases.electorate(group) is None:
        raise NotFoundError(f"electorate of {group}", leases.explain_no_leader(group))
    if (plan := await await_recovery_plan(host, group)) is None:
        return RecoveredElection(lost=[], electors=[], election=describe_election(host, group))
    if not plan.electors:
        advice = "load the service on a host, or give its role to one, and run the command again"
        raise ConflictError(str(group), "is not loaded on any reachable host", next=advice)
    lost, electors = (
        [leases.get_member_name(member) for member in members]
        for members in (plan.lost, plan.electors)
    )
    if request.lost is None:
        data = host.data_guard.summarize_data(group.service)
        return RecoveredElection(
            lost=lost,
            electors=electors,
            election=describe_election(host, group),
            known_loss=describe_loss(leases, group, plan, data),
        )
    if remaining_s := measure_wait_s(leases, plan):
        say(f"waiting {remaining_s:.0f} s until the last lease has expired")
        await asyncio.sleep(remaining_s)
    if request.lost != lost or plan_recovery(leases, group) != plan:
        cause = "has changed since you confirmed, so nothing was done"
        raise ConflictError(f"electorate of {group}", cause, next="run the command again")
    await recover(leases, group, plan, is_requested=True)
    if leases.orders(group).pinned in plan.lost:
        await store_orders(host, group, LeaseOrders())
    last_token = leases.get_recovery_term(group) - 1
    service = host.services.get(group.service)
    is_job = service is not None and service.spec.is_job
    election = await wait_for_new_leader(
        host, group, last_token, request.wait_s, say, must_serve=not is_job
    )
    return RecoveredElection(lost=lost, electors=electors, election=election)


async def await_recovery_plan(host: Host, group: ServiceGroup) -> RecoveryPlan | None:
    """Return the plan, or None once a quorum has renewed the lease of a leader that serves.

    Hosts that have just failed still count as reachable, so only a renewal proves a quorum.
    """
    leases, renewal = host.leases, host.leases.get_renewal(group)

    def is_decided() -> bool:
        is_renewed = leases.get_renewal(group) not in (None, renewal)
        electorate = leases.electorate(group)
        return is_renewed or bool(electorate and leases.missing_electors(group, electorate))

    has_decided = await host.changed.wait_until(is_decided, 2 * get_lease_duration_s(host, group))
    plan = plan_recovery(leases, group)
    # Members without data leave the lease to a lost elector, even if they are a majority.
    if not has_decided and not (plan and plan.lost):
        cause = f"reaches a majority of its electors, but has {leases.explain_no_leader(group)}"
        raise ConflictError(str(group), cause, next=f"stead lease status {group}")
    return plan


@handler()
async def step_down(host: Host, request: StepDown, say: ProgressCallback) -> Election:
    group = resolve_group(host, request.group)
    token = require_leader_token(host, group)
    pinned = host.leases.orders(group).pinned
    if pinned != NO_MEMBER:
        raise build_pinned_error(host, group, pinned)
    successors = list_running_successors(host, group)
    check_successor_health(host, group, successors)
    former_id, _ = _get_leader(host, group)
    # An order to step down names the current token, so that it does not apply to later leaders.
    await store_orders(host, group, replace(host.leases.orders(group), step_down_token=token))
    election = await wait_for_new_leader(host, group, token, request.wait_s, say)
    leader_id, _ = _get_leader(host, group)
    if successors and leader_id == former_id and request.wait_s != 0:
        raise ConflictError(
            f"leader of {group}",
            f"is {election.leader} again, because no other member has taken over",
            next=f"on the other hosts: stead svc logs {group.service}",
        )
    return election


def list_running_successors(host: Host, group: ServiceGroup) -> list[MemberId]:
    """Return the reachable electors that run the service and do not lead."""
    leader_id, _ = _get_leader(host, group)
    elector_ids = host.leases.list_elector_ids(group)
    running = [
        bytes.fromhex(member.sys.member_id)
        for member in host.census.reachable_members(group)
        if member.sys.member_id in elector_ids
    ]
    return [member for member in running if member != leader_id]


def check_successor_health(host: Host, group: ServiceGroup, successors: list[MemberId]) -> None:
    """Raise ConflictError if the leader serves and all of these successors are unhealthy.

    An unhealthy follower may lack the leader's data, and may recover merely because it has gone.
    """
    leader = host.census.leader(group)
    unhealthy = {
        bytes.fromhex(member.sys.member_id)
        for member in host.census.members(group)
        if member.health == ServiceHealth.UNHEALTHY
    }
    if leader is not None and leader.serving and successors and unhealthy.issuperset(successors):
        names = ", ".join(map(host.leases.get_member_name, successors))
        raise ConflictError(
            f"leader of {group}",
            f"keeps its lease, because the service is unhealthy on {names}",
            next=f"find the cause there with `stead svc status {group.service}`",
        )


@handler()
async def promote(host: Host, request: PromoteLeader, say: ProgressCallback) -> Election:
    """Make the leader release its lease and prefer the given member as its successor."""
    group = resolve_group(host, request.group)
    member = resolve_elector(host, group, request.host)
    leader_id, token = _get_leader(host, group)
    pinned = host.leases.orders(group).pinned
    if leader_id == member:
        raise ConflictError(
            f"leader of {group}", f"is already {host.leases.get_member_name(member)}"
        )
    if pinned not in (NO_MEMBER, member):
        raise build_pinned_error(host, group, pinned)
    check_can_lead(host, group, member)
    check_successor_health(host, group, [member])
    if risk := read_risk_reason(host.records, member):
        name = host.leases.get_member_name(member)
        raise ConflictError(
            f"member {name}",
            f"would immediately give up leadership: {risk}",
            next=f"stead lease pin {group} {request.host}",
        )
    await store_orders(
        host, group, LeaseOrders(pinned=pinned, preferred_successor=member, step_down_token=token)
    )
    election = await wait_for_new_leader(host, group, token, request.wait_s, say)
    name = host.leases.get_member_name(member)
    if election.leader != name and request.wait_s != 0:
        raise ConflictError(
            f"leader of {group}",
            f"is {election.leader}, because the service on {name} has declined to lead, or "
            f"{election.leader} requested the lease first, which can happen within "
            f"{get_lease_duration_s(host, group):g} s of a start",
            next=f"check the service's log on {name}, and run "
            f"`stead lease promote {group} {request.host}` again",
        )
    return election


def _get_leader(host: Host, group: ServiceGroup) -> tuple[MemberId | None, int]:
    """Return the leader's member ID and token, or None and NO_TOKEN if there is no leader."""
    leader = host.leases.leader(group)
    if leader is None:
        return None, NO_TOKEN
    leader_id, token = leader
    return bytes.fromhex(leader_id), token


def check_can_lead(host: Host, group: ServiceGroup, member: MemberId) -> None:
    """Raise ConflictError rather than replace the leader with a member that cannot lead."""
    name = host.leases.get_member_name(member)
    running_ids = {
        peer.sys.member_id
        for peer in host.census.reachable_members(group)
        if peer.is_restarting or not peer.is_stopping
    }
    if member not in host.ring.get_responsive_member_ids():
        raise ConflictError(
            f"member {name}",
            f"is unreachable, so it cannot become the leader of {group}",
            next=f"stead lease status {group}",
        )
    if running_ids and member.hex() not in running_ids:
        raise ConflictError(
            f"member {name}",
            f"is not running {group}, so it cannot become the leader",
            next=f"on that host: stead svc start {group.service}",
        )


def build_pinned_error(host: Host, group: ServiceGroup, member: MemberId) -> ConflictError:
    """Build the error for a leader change that a pin prevents."""
    return ConflictError(
        f"leader of {group}",
        f"is pinned to {host.leases.get_member_name(member)}",
        next=f"remove the pin first: stead lease pin {group} --none",
    )


@handler()
async def pin(host: Host, request: PinLeader, say: ProgressCallback) -> Election:
    """Allow only the given member to lead until the pin is removed."""
    group = resolve_group(host, request.group)
    orders = host.leases.orders(group)
    if request.host is None:
        await store_orders(host, group, replace(orders, pinned=NO_MEMBER))
        return describe_election(host, group)
    member = resolve_elector(host, group, request.host)
    check_can_lead(host, group, member)
    await store_orders(host, group, replace(orders, pinned=member))
    leader_id, token = _get_leader(host, group)
    if leader_id == member:
        return describe_election(host, group)
    return await wait_for_new_leader(host, group, token, request.wait_s, say)


async def store_orders(host: Host, group: ServiceGroup, orders: LeaseOrders) -> None:
    """Store instructions for the group's leader in the ring."""
    await host.ring.put(
        documents.orders_key(group), documents.encode_orders(orders), expect=None, requested=True
    )
    host.changed.notify_all()


async def wait_for_restore(
    host: Host,
    group: ServiceGroup,
    has_taken_over: Callable[[], bool],
    wait_s: float,
    say: ProgressCallback,
) -> None:
    """Wait for as long as a new leader needs to restore the data, if it begins within `wait_s`."""

    def is_restoring() -> bool:
        data = host.data_guard.summarize_data(group.service)
        return data is not None and data.is_transferring and not has_taken_over()

    await host.changed.wait_until(lambda: is_restoring() or has_taken_over(), wait_s)
    while is_restoring():
        say(f"the new leader of {group} is getting its data from the backup location")
        await host.changed.wait_until(lambda: not is_restoring(), wait_s)


async def wait_for_new_leader(
    host: Host,
    group: ServiceGroup,
    token: int,
    wait_s: float | None,
    say: ProgressCallback,
    *,
    must_serve: bool = False,
) -> Election:
    """Wait for a new leader to be elected and return the election status.

    A running service must also accept its new role. It may decline, as a lagging database does.
    With `must_serve`, so must a service that is not running yet.
    """
    may_wait_longer = must_serve and wait_s is None
    wait_s = 3 * get_lease_duration_s(host, group) if wait_s is None else wait_s
    running_ids = {member.sys.member_id for member in host.census.serving_members(group)}

    def has_new_leader() -> bool:
        leader_id, current_token = _get_leader(host, group)
        return leader_id is not None and current_token > token

    def has_taken_over() -> bool:
        leader_id, current_token = _get_leader(host, group)
        if leader_id is None or current_token <= token:
            return False
        if must_serve:
            return host.leases.find_serving_token(group) == current_token
        terms = (member.accepted_term for member in host.census.members(group))
        return leader_id.hex() not in running_ids or current_token in terms

    data = host.data_guard.summarize_data(group.service) if may_wait_longer else None
    if data is not None and data.has_backup_location:
        await wait_for_restore(host, group, has_taken_over, wait_s, say)
    if wait_s > 0 and not await host.changed.wait_until(has_taken_over, wait_s):
        if has_new_leader():
            raise UnavailableError(
                f"leader of {group}",
                f"is {describe_election(host, group).leader}, but its service has not taken over "
                f"within {wait_s:g} s",
                next=f"on that host: stead svc logs {group.service}",
            )
        raise UnavailableError(
            f"leader of {group}",
            f"no new leader was elected within {wait_s:g} s: "
            f"{host.leases.explain_no_leader(group)}",
            next="stead lease status",
        )
    election = describe_election(host, group)
    say(
        f"{election.leader} is the leader of {group} (token {election.token}) since "
        f"{clock.format_timestamp(clock.wall())}"
    )
    return election


def get_lease_duration_s(host: Host, group: ServiceGroup) -> float:
    """Return the duration of the group's lease in seconds."""
    electorate = host.leases.electorate(group)
    return electorate.lease_s if electorate is not None else LEASE_S


def require_leader_token(host: Host, group: ServiceGroup) -> int:
    """Return the leader's lease token, or raise NotFoundError if there is no leader."""
    leader_id, token = _get_leader(host, group)
    if leader_id is None:
        raise NotFoundError(
            f"leader of {group}",
            host.leases.explain_no_leader(group),
            next=f"stead lease status {group}",
        )
    return token


def resolve_elector(host: Host, group: ServiceGroup, text: str) -> MemberId:
    member = find_member(host.ring, text).id
    electorate = host.leases.electorate(group)
    if electorate is None or member not in electorate.members:
        raise NotFoundError(
            f"member {text}",
            f"is not a voting member of {group}, so it cannot become the leader",
            next=f"stead lease status {group}",
        )
    return member
