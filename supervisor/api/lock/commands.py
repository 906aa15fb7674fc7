"""Handle `stead ring lock`, `unlock`, `operators` and `permit`.

The client composes and signs the operator list itself. This host only says what the list must
carry. The general rules in commands/table.py apply.
"""

from __future__ import annotations

import asyncio
import secrets
from typing import Final

from msgspec.structs import replace

from steadlib.errors import ConflictError, TrustError
from steadlib.listing import summarize_names
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.rings.revocation import (
    CONFIRMATION_WAIT_S,
    list_unreached_peers,
    wait_for_former_peers,
    wait_for_members,
)
from supervisor.api.host import Host
from supervisor.api.lock.keeper import LockKeeper
from supervisor.api.lock.proposal import Proposal, build_proposal, require_proposed
from supervisor.api.permits import list_terminated_keys
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.progress import reporting_published
from supervisor.cluster.rollout import queued_request
from supervisor.gossip.engine.core.record_exchange import has_left
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.membership.members import RingMember
from supervisor.gossip.messages import MemberHealth, Record
from supervisor.gossip.record_types import departed_key
from supervisor.gossip.records.digest import HASH_SIZE, hash16
from supervisor.model.groups.member_versions import require_supported_members
from supervisor.model.lock.operator_list import (
    ANCESTORS_MAX,
    NEVER_LOCKED,
    OperatorList,
)
from supervisor.model.lock.operators_file import resolve_open_groups
from supervisor.model.lock.scopes import PERMIT_PREFIX
from supervisor.model.lock.ssh_keys import compute_fingerprint
from supervisor.model.messages.lock import (
    ApplyLock,
    DraftLock,
    GetLock,
    LockDraft,
    LockStatus,
    OperatorRow,
    PermitGroup,
    PinOperators,
)
from supervisor.model.spec.spec import ServiceGroup
from supervisor.ring import lock_notices
from supervisor.ring.lock.core import handover, list_documents
from supervisor.ring.lock.core.membership import iter_service_facts, list_claimed_groups
from supervisor.ring.lock.core.trust import Trust

LOCK_ID_SIZE: Final = 16
FORKS_MAX: Final = 16  # The number of other members' lists that a new list can replace.


@handler()
async def show(host: Host, request: GetLock, _: ProgressCallback) -> LockStatus:
    return build_status(host)


def build_status(host: Host) -> LockStatus:
    ring, operators = host.ring, host.ring.lock.operators
    own_id = b"" if operators == NEVER_LOCKED else operators.id
    unpermitted = [
        f"{group} on {member.display_name}"
        for public_key, group in list_claimed_groups(host.records)
        if not ring.lock.membership.may_run(public_key, group)
        and (member := ring.members.get(member_id(public_key))) is not None
        and not has_left(host.records.get(departed_key(member.id)), member.generation)
    ]
    rows = [
        OperatorRow(
            name=operator.name,
            role=str(operator.role),
            groups=list(operator.groups),
            fingerprint=compute_fingerprint(operator.key),
        )
        for operator in operators.operators
    ]
    differing = [
        other.display_name
        for other in list_others(host)
        if lock_notices.get_list_id(ring, other) != own_id
    ]
    return LockStatus(
        locked=operators.is_locked,
        pinned=operators.is_pin,
        list_id=own_id.hex() or None,
        generation=operators.generation,
        operators=rows if operators.is_locked else [],
        open_groups=list(operators.open_groups) if operators.is_locked else [],
        unconfirmed=sorted([*differing, *list_unreached_peers(host)]),
        unpermitted=sorted(unpermitted),
    )


def list_others(host: Host) -> list[RingMember]:
    """Return the other members, including those that are unreachable or stopped."""
    return [
        member
        for member in host.ring.members
        if member is not host.ring.members.me
        and not has_left(host.records.get(departed_key(member.id)), member.generation)
    ]


@handler()
async def draft(host: Host, request: DraftLock, say: ProgressCallback) -> LockDraft:
    ring = host.ring
    await wait_for_former_peers(host)
    if not ring.lock.is_locked or request.wanted.closed_groups:
        # A service that was loaded just before this command must get its permit too.
        await asyncio.sleep(2 * ring.propagation_s)
        ring.publish()
    current = ring.lock.operators
    if not current.is_locked:
        require_lockable(host)
    wanted = request.wanted
    if wanted.is_locked:
        open_groups = resolve_open_groups(current.open_groups, wanted)
        proposal = build_proposal(host, replace(wanted, open_groups=open_groups))
    else:
        require_unlockable(host)
        proposal = Proposal(wanted, removals=["let every host change the ring and run any group"])
    for warning in proposal.warnings:
        say(progress.warning(warning))
    host.parts[LockKeeper].keep_proposal(proposal)
    # The list also replaces those of members that have accepted a concurrent change.
    others = {lock_notices.get_list_id(ring, member) for member in list_others(host)}
    forks = sorted(list_id for list_id in others if len(list_id) == HASH_SIZE)[:FORKS_MAX]
    forks.append(ring.lock.trust.latest.id)  # An interrupted command leaves a list without pages.
    stored = list_documents.read_stored_lists(host.records)
    earlier = [entry.id for entry in sorted(stored, key=lambda entry: -entry.generation)]
    ancestors = dict.fromkeys([current.id, *forks, *current.ancestors, *earlier])
    generations = (entry.generation for entry in ring.lock.list_known_lists() if entry.id in forks)
    # Any member can publish a list, so the generation that it claims counts only up to a limit.
    generation = min(max([current.generation, *generations]), current.generation + ANCESTORS_MAX)
    successor = OperatorList(
        ring=host.records.ring,
        lock_id=(current.is_locked and current.lock_id) or secrets.token_bytes(LOCK_ID_SIZE),
        generation=generation + 1,
        ancestors=tuple(ancestors)[:ANCESTORS_MAX],
        pages=tuple(map(hash16, proposal.pages)),
    )
    return LockDraft(successor=successor, current=current, removals=tuple(proposal.removals))


def require_lockable(host: Host) -> None:
    """Raise ConflictError if locking would drop a member's changes or a service's routes."""
    require_ring_key(host)
    others = list_others(host)
    if absent := [member for member in others if member.health is not MemberHealth.ALIVE]:
        raise ConflictError(
            "the ring",
            f"cannot be locked while it cannot reach {name_members(absent)}",
            next="start those hosts, or remove them with stead ring depart HOST",
        )
    if unreached := list_unreached_peers(host):
        raise ConflictError(
            "the ring",
            f"cannot be locked, because this host has not reached {summarize_names(unreached)} "
            "since it started",
            next="start those hosts, or remove them with stead ring expel HOST",
        )
    require_supported_members(host.records, others)
    if host.records.keys(queued_request.KEY_PREFIX):
        raise ConflictError(
            "the ring",
            "cannot be locked while a rollout is queued behind a rollback",
            next="run the command again when stead rollout status shows that it has started",
        )
    for _, member in iter_service_facts(host.records):
        if domains := host.ring.lock.membership.list_unapproved_domains(member):
            raise ConflictError(
                "the ring",
                f"cannot be locked, because it would stop routing {summarize_names(domains)}: "
                f"the configuration of {member.group} does not name these routes",
                next=f"add the [web] table with stead config apply {member.group} FILE",
            )


def require_unlockable(host: Host) -> None:
    if host.ring.lock.is_required:
        raise ConflictError(
            "the ring",
            f"cannot be unlocked from {host.sys.hostname}, which runs with --operators and would "
            "stay locked; nothing was changed",
            next="first restart the supervisors without that option",
        )


def require_ring_key(host: Host) -> None:
    if host.ring.keyring.primary is None:
        raise ConflictError(
            "the ring",
            "cannot be locked, because it has no key",
            next="run `stead ring key generate NAME`, then restart the supervisor",
        )


def name_members(members: list[RingMember]) -> str:
    return summarize_names(sorted(member.display_name for member in members))


@handler()
async def apply(host: Host, request: ApplyLock, say: ProgressCallback) -> LockStatus:
    ring, operators = host.ring, request.operators
    if operators.ring != host.records.ring or not operators.is_administrator(operators.signer):
        raise TrustError("the operator list", "is not signed by one of its administrators")
    if operators.is_locked and (unlocked := list_unlocked_members(host)):
        raise ConflictError(
            "the ring",
            f"is unlocked on {name_members(unlocked)}, and this host has rejected the changes made "
            "since then, so they would be lost",
            next=f"run the command on {unlocked[0].display_name}",
        )

    async def adopt_and_publish() -> None:
        # A document that is written after the list was checked would not be valid under it.
        async with ring.pausing_drafts():
            await adopt_list(host, operators, say)
        ring.publish()

    def list_pending() -> list[bytes]:
        return [peer.id for peer in lock_notices.list_differing_peers(ring)]

    # Pages that a cancelled command left only on disk would take effect at the next start.
    await asyncio.shield(adopt_and_publish())
    await wait_for_members(host, list_pending, CONFIRMATION_WAIT_S)
    return build_status(host)


async def adopt_list(host: Host, operators: OperatorList, say: ProgressCallback) -> None:
    """Publish a list with its documents, or raise ConflictError if it is outdated."""
    ring = host.ring
    if not operators.replaces(ring.lock.operators):
        raise build_stale_error()
    if not operators.is_locked:
        require_unlockable(host)
    documents = list_proposed_documents(host, operators) if operators.is_locked else []
    await ring.adopt(list_documents.build_list_record(operators))
    with reporting_published("the operator list has been published", say):
        # The list takes effect with its last page, and must not do so without its revocations.
        for record in reversed(documents):
            await asyncio.to_thread(ring.store.write, record)
        for record in documents:
            await ring.adopt(record)
        if ring.lock.operators != operators:
            raise ConflictError(
                "the operator list", "was replaced by another command", next=lock_notices.NEXT_STEP
            )


def list_proposed_documents(host: Host, operators: OperatorList) -> list[Record]:
    """Return the pages and documents that follow a list, or raise ConflictError if outdated."""
    proposal, records = host.parts[LockKeeper].get_proposal(), host.records
    if proposal is None or tuple(map(hash16, proposal.pages)) != operators.pages:
        raise build_stale_error()
    require_proposed(host, proposal, operators)
    carried = list_documents.split_pages(proposal.pages)
    successor = Trust(operators.ring, operators, carried, operators)
    if any(records.get(key) != record for key, record in proposal.replaced.items()):
        raise build_stale_error()
    if not handover.is_complete(
        successor, host.ring.lock.trust, records, list_terminated_keys(host)
    ):
        raise build_stale_error()
    pages = [list_documents.build_page_record(operators.ring, page) for page in proposal.pages]
    return [*pages, *proposal.documents]


def build_stale_error() -> ConflictError:
    return ConflictError(
        "the ring",
        "has changed while the operator list was being signed, so nothing was published",
        next="run the command again when no rollout is in progress",
        stale=True,
    )


def list_unlocked_members(host: Host) -> list[RingMember]:
    """Return the members that an administrator has unlocked while this host has stayed locked."""
    current = host.ring.lock.operators
    if not current.is_locked:
        return []
    unlocking_ids = {
        entry.id
        for entry in host.ring.lock.list_known_lists()
        if not entry.is_locked
        and entry.lock_id == current.lock_id
        and entry.id not in current.ancestors
        and current.is_administrator(entry.signer)
    }
    return [
        member
        for member in list_others(host)
        if lock_notices.get_list_id(host.ring, member) in unlocking_ids
    ]


@handler()
async def pin(host: Host, request: PinOperators, _: ProgressCallback) -> LockStatus:
    require_ring_key(host)
    host.ring.lock.pin(request.operators)
    host.ring.follow_lock()
    return build_status(host)


@handler()
async def permit(host: Host, request: PermitGroup, _: ProgressCallback) -> None:
    """Check the permit, which has been stored before any signed command that grants one."""
    group = str(ServiceGroup.parse(request.group))
    if host.ring.prover.find_permit(group) is None:
        raise host.ring.prover.build_denial(f"{PERMIT_PREFIX}{group}")
