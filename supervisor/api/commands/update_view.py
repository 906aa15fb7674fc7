"""Build the `rollout status` output for a group that has no rollouts.

The hosts of such a group update independently or not at all. The status comes from the service on
this host, and the other members are listed with the release that they run.
"""

from __future__ import annotations

from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from supervisor.gossip.messages import MemberHealth
from supervisor.model.lifecycle import release_choice
from supervisor.model.messages.deploy import MemberProgress, Quarantine, RolloutState, RolloutStatus
from supervisor.model.spec.spec import ServiceGroup, Strategy
from supervisor.service import status
from supervisor.service.quarantine import find_current_quarantine

if TYPE_CHECKING:
    from supervisor.api.host import Host
    from supervisor.service.instance import Service

# This value is part of the published output of `rollout status --json`.
NO_ROLLOUT: Final = "never changed"


def find_local_service(host: Host, group: ServiceGroup) -> Service | None:
    """Return the local service that belongs to the group, or None."""
    for service in host.services.values():
        if service.spec.service_group == group and not service.is_unloading:
            return service
    return None


def build_status(host: Host, group: ServiceGroup) -> RolloutStatus:
    """Describe the group's updates as this host's service reports them."""
    service = find_local_service(host, group)
    reply = RolloutStatus(group=str(group), result=NO_ROLLOUT)
    if service is None:
        return reply
    choice = service.records.current.choice  # The release that this host has selected.
    update_message = service.records.update_message
    # While a new release is on trial, `fallback_release` is the release to roll back to.
    if choice is not None and choice.fallback_release is not None:
        reason = (
            update_message
            if service.records.update_release == choice.release
            else f"{choice.release} is in its trial period"
        )
        return replace(reply, result="updating", to=str(choice.release), reason=reason)
    if (quarantine := find_current_quarantine(service)) is not None:
        release, reason = str(quarantine.release), quarantine.description
        return replace(
            reply,
            result=RolloutState.ROLLED_BACK,
            to=release,
            reason=reason,
            quarantine=[Quarantine(release, reason, at="")],
        )
    return replace(
        reply, reason=explain_pending_update(service, get_available_release(host, group))
    )


def get_available_release(host: Host, group: ServiceGroup) -> str | None:
    """Return the channel's release if the local service is not running it."""
    service = find_local_service(host, group)
    return status.find_available_release(service) if service is not None else None


def explain_pending_update(service: Service, newest: str | None) -> str:
    """Explain why a newer release is not installed and how to install it."""
    spec = service.spec
    if newest is None:
        if release_choice.updates_automatically(spec) and service.records.current.available is None:
            return service.records.update_message
        return ""
    if spec.strategy is Strategy.NONE:
        advice = (
            f"run `stead svc load {newest} --force`, or use --strategy at-once or rolling to "
            "follow the channel"
        )
        return (
            f"{newest} is available in channel {spec.channel}; the update strategy is none: "
            f"{advice}"
        )
    return service.records.update_message


def build_rows(host: Host, group: ServiceGroup) -> list[MemberProgress]:
    """Return one row per group member, in the format used for rollouts."""
    return [
        MemberProgress(
            host=member.sys.hostname,
            member=member.sys.member_id,
            step=member.state,
            running_description=f"{member.pkg.version}/{member.pkg.release}",
            is_serving=member.serving if member.is_reachable else None,
            reachability="yes" if member.is_reachable else str(member.host_health.name).lower(),
            reason="the host has left the ring"
            if member.host_health is MemberHealth.DEPARTED
            else "",
        )
        for member in host.census.members(group)
    ]
