"""Store the permits and channel delegations that commands grant, and withdraw permits."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

from steadlib.errors import SteadError
from steadlib.files import is_absent
from steadlib.listing import summarize_names
from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.rollout.channel_poller import can_follow_channel, has_depot
from supervisor.gossip.keys.identity import member_id
from supervisor.gossip.messages import MemberId
from supervisor.ring.lock.core.authority import list_recorded_groups, read_authority
from supervisor.ring.lock.core.handover import list_update_settings
from supervisor.ring.lock.core.loaded_groups import LoadedGroups, Updates, decide_delegation
from supervisor.ring.lock.sessions import get_signer
from supervisor.ring.permit_secret import name_hosts
from supervisor.service.instance import Service


def describe_loaded_groups(host: Host) -> LoadedGroups:
    return LoadedGroups(
        groups={
            str(service.spec.service_group): _classify_updates(host, service)
            for service in host.services.values()
        },
        is_auto_scaled=host.settings.auto_scaling,
        has_aws_identity=host.settings.aws_identity,
        has_snapshot=bool(host.settings.ring_snapshot),
    )


def _classify_updates(host: Host, service: Service) -> Updates:
    if service.spec.policy.approve:
        return Updates.APPROVAL
    # `stead up` names each release, so its hosts do not depend on the default depot.
    is_following = can_follow_channel(service) and (
        has_depot(host, service) or is_absent(host.settings.root.path / "projects")
    )
    return Updates.CHANNEL if is_following else Updates.OPERATOR


def list_terminated_keys(host: Host) -> frozenset[bytes]:
    return host.ring.terminated_hosts.find(host.ring.members, host.records)


@asynccontextmanager
async def granting_permits(host: Host, say: ProgressCallback) -> AsyncIterator[None]:
    """Give this host the permits in a command's grant, unless it fails and loads nothing."""
    signer = get_signer()
    if signer is None or not (granted := host.ring.prover.approve_permits(signer)):
        yield
        return
    prover = host.ring.prover
    previous, loaded_before = prover.permits, describe_loaded_groups(host).groups
    prover.store_permits({**previous, **granted})  # The service needs its permit to start.
    host.ring.publish()
    host.sync.notify_services_soon()
    has_succeeded = False
    try:
        yield
        has_succeeded = True
    finally:
        loaded = describe_loaded_groups(host).groups
        for group in granted:
            # A command that has loaded a service can still fail while it waits for the service.
            if has_succeeded or loaded.get(group) != loaded_before.get(group):
                await _record_permit(host, group, loaded.get(group), say)
            elif group not in previous:
                others = {name: permit for name, permit in prover.permits.items() if name != group}
                prover.store_permits(others)
                host.ring.publish()


async def _record_permit(
    host: Host, group: str, updates: Updates | None, say: ProgressCallback
) -> None:
    ring = host.ring
    stored = read_authority(ring.lock.trust, host.records, group)
    settings = list_update_settings(ring.lock.trust, host.records).get(group, {})
    follows_channel = decide_delegation(
        {**settings, ring.identity.key.public_key: updates}.values()
    )
    if updates is Updates.CHANNEL and not follows_channel and not stored.follows_channel:
        names = name_hosts(ring, [key for key in settings if settings[key] is Updates.APPROVAL])
        say(f"{group} will not follow its channel while {names} requires approval")
    # Only the spec that the operator has named can change a decision.
    deciding_setting = Updates.CHANNEL if follows_channel else Updates.APPROVAL
    if stored.follows_channel is not None and updates is not deciding_setting:
        follows_channel = None
    changed = stored.change(
        add=[ring.identity.key.public_key],
        remove=list_terminated_keys(host) - {ring.identity.key.public_key},
        follows_channel=follows_channel,
    )
    key, body = changed.build_shard(host.records)
    # If the grant does not cover the table, the next operator list completes it.
    if changed == stored or ring.prover.find_signer(key) is None:
        return
    if stored.follows_channel not in (None, changed.follows_channel):
        verb = "may" if changed.follows_channel else "may no longer"
        say(f"after its next signed rollout, {group} {verb} follow its channel without an operator")
    try:
        await ring.put(key, body, expect=None)
    except SteadError as error:
        message = f"this host may run {group}, but the ring has not stored the permit: {error}"
        say(progress.warning(f"{message}; next: stead ring permit {group}"))


def draft_withdrawals(host: Host, member: MemberId) -> dict[str, tuple[str, bytes]]:
    """Return the documents with which the running command may end a host's permits, by group."""
    ring, documents = host.ring, {}
    for group in sorted(list_recorded_groups(host.records)):
        stored = read_authority(ring.lock.trust, host.records, group)
        changed = stored.change(remove=[key for key in stored.hosts if member_id(key) == member])
        key, body = changed.build_withdrawal_shard(host.records)
        if changed != stored and (not ring.lock.is_locked or ring.prover.find_signer(key)):
            documents[group] = key, body
    return documents


def announce_withdrawal(host: Host, member: MemberId, name: str, say: ProgressCallback) -> None:
    if host.ring.lock.is_locked and (groups := draft_withdrawals(host, member)):
        say(f"withdrawing the permits of {name} for {summarize_names(list(groups))}")


async def withdraw_permits(host: Host, member: MemberId) -> None:
    """Keep later operator lists from carrying the permits of a host that leaves the ring."""
    for key, body in draft_withdrawals(host, member).values():
        await host.ring.put(key, body, expect=None)
