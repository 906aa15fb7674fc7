"""Poll the depot on behalf of a service group that follows a channel.

A channel is a named set of releases in the depot, and its head is the release that it currently
offers. One member polls, and the others learn the result through the ring.

- core/channel.py chooses that member and interprets the response. It is harmless if two members
  poll, because only one of their proposals is accepted.
- If the group has no members, each host that cannot start the desired state polls.
- core/channel_requests.py schedules the requests. A depot that supports long polling responds when
  the channel changes.
- A host that gets no response for a while publishes that fact, and another host takes over.
- Hosts without a configured depot still poll the default address, but do not report that nothing
  listens there.
- Running services are unaffected if the depot is down, is slow, or offers a release without a valid
  signature.
"""

from __future__ import annotations

from collections.abc import Container, Hashable
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import Struct, field
from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import (
    ConflictError,
    ErrorCode,
    LimitError,
    SteadError,
    UnavailableError,
    with_next,
)
from steadlib.limits import CHANNEL_RETRY_S
from supervisor.base import clock
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.core.channel import describe_channel_conflict, evaluate_channel_head
from supervisor.cluster.rollout.core.channel_requests import (
    ChannelRequest,
    RequestResult,
    build_next_request,
    compute_interval_s,
)
from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.proposal import MemberTooOldError, choose_base
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.cluster.rollout.proposer import Proposer
from supervisor.model.groups.census import Census
from supervisor.model.spec.spec import ServiceGroup, Strategy
from supervisor.ring.lock_notices import describe_missing_delegation
from supervisor.service.channel_updates import ChannelPoll, build_poll_key, keep_polling

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort
    from supervisor.service.instance import Service

# The number of update periods without a response before another host takes over. This is longer
# than a depot restart.
OUTAGE_PERIODS: Final = 3
OUTAGE_RETRY_S: Final = 900.0  # The delay before this host tries polling again.
INITIAL_SYNC_TIMEOUT_S: Final = 60.0

# The number of attempts per channel head when other members write the rollout document
# concurrently.
PROPOSAL_ATTEMPTS: Final = 3


class FollowedChannel(Struct):
    """The polling state for one group's channel. `head` is the release last returned."""

    responded_at: float
    request: ChannelRequest = field(default_factory=ChannelRequest)
    head: Ident | None = None


def can_follow_channel(service: Service) -> bool:
    spec = service.spec
    return spec.strategy is Strategy.ROLLING and not spec.ident.is_full and service.job is None


def has_depot(host: HostPort, service: Service) -> bool:
    """Return whether a depot is configured or the default one has offered the package."""
    is_known = service.published.channel_head or service.records.channel_head is not None
    return bool(service.spec.url or host.depots.configured_url or is_known)


class ChannelPoller(HostPart):
    """The background task that polls the depot for this host's services."""

    name = "channels"

    def __init__(self, host: HostPort, observed: ObservedRollouts, proposer: Proposer) -> None:
        self.host = host
        self._observed = observed
        self._proposer = proposer
        # The time until which another member polls, because this host cannot reach the depot.
        self._outage_until: dict[ServiceGroup, float] = {}
        self._followed: dict[Hashable, FollowedChannel] = {}

    async def run(self) -> None:
        """Poll the followed channels until cancelled."""
        # Until the initial sync, every host in a starting ring considers itself first in its group.
        await self.host.sync.wait_for_initial_sync(INITIAL_SYNC_TIMEOUT_S)
        shortest_retry_s, _ = CHANNEL_RETRY_S
        await keep_polling(
            self.host, self._polled_services, self._start_poll, initial_spread_s=shortest_retry_s
        )

    def _polled_services(self) -> dict[Hashable, Service]:
        """Return the local services whose groups this host polls for."""
        self._update_outages(clock.now())
        census = self.host.census
        polled_services = [
            service
            for service in self.host.services.values()
            if self.is_polling_member(service, census)
        ]
        self._show_polling_member(
            [service.spec.service_group for service in polled_services], census
        )
        polled: dict[Hashable, Service] = {
            build_poll_key(service): service for service in polled_services
        }
        self._followed = {
            key: self._followed.get(key) or FollowedChannel(clock.now()) for key in polled
        }
        return polled

    def _start_poll(self, service: Service, poll: ChannelPoll) -> None:
        if (followed := self._followed.get(build_poll_key(service))) is None:
            return  # The service's spec has just changed.
        poll.set_task(
            service.error_boundary.spawn(
                partial(self._poll, service, poll, followed), "polling the channel"
            )
        )

    def _update_outages(self, now: float) -> None:
        self._outage_until = {
            group: until for group, until in self._outage_until.items() if until > now
        }
        for service in self.host.services.values():
            service.published.set_channel_status(
                unreachable=service.spec.service_group in self._outage_until
            )

    def _show_polling_member(self, polled_groups: Container[ServiceGroup], census: Census) -> None:
        """Show which member polls for each group that this host does not poll for."""
        for service in self.host.services.values():
            spec = service.spec
            if spec.service_group in polled_groups:
                continue
            service.published.set_channel_status(head="", held="")
            if (
                spec.strategy is not Strategy.ROLLING
                or service.published.last_member is None
                or not has_depot(self.host, service)
            ):
                continue
            members = census.reachable_members(spec.service_group)
            poller_id = self._observed.polling_member(members)
            poller = next((member for member in members if member.sys.member_id == poller_id), None)
            if poller is not None:
                service.records.show_update_message(
                    f"{poller.sys.hostname} ({poller.sys.member_id[:8]}) polls the depot for "
                    f"{spec.service_group}"
                )

    def is_polling_member(self, service: Service, census: Census) -> bool:
        """Return whether this host polls for the service's group."""
        spec = service.spec
        if (
            not can_follow_channel(service)
            or service.is_unloading
            or self.host.ring.departure_reason
        ):
            return False
        if service.published.last_member is None:
            return self._proposer.find_stranded_service(spec.service_group) is not None
        poller_id = self._observed.polling_member(census.reachable_members(spec.service_group))
        return poller_id == self.host.sys.member_id

    async def _poll(self, service: Service, poll: ChannelPoll, followed: FollowedChannel) -> None:
        """Poll once, track outages of the depot, and schedule the next poll."""
        host = self.host
        group = service.spec.service_group
        if conflict := describe_channel_conflict(host.census.reachable_members(group)):
            self._report_poll(service, conflict, is_held_back=True)
            poll.postpone_until(clock.now() + compute_interval_s(host.settings.update_period_s))
            return
        started_at = clock.now()
        result = await self._query_depot(service, followed)
        now = clock.now()
        if result.succeeded:
            followed.responded_at = now
            if self._outage_until.pop(group, None) is not None:
                host.sync.notify_services_soon()
        elif now - followed.responded_at >= OUTAGE_PERIODS * host.settings.update_period_s:
            self._outage_until[group] = now + OUTAGE_RETRY_S
            # This causes `_polled_services` to publish the outage.
            host.sync.notify_services_soon()
        result = replace(result, took_s=now - started_at)
        followed.request = build_next_request(
            followed.request, result, host.settings.update_period_s, host.random_source.random()
        )
        poll.postpone_until(now + followed.request.delay_s)

    async def _query_depot(self, service: Service, followed: FollowedChannel) -> RequestResult:
        """Ask the depot for the channel's head, and act on the response."""
        spec = service.spec
        request, poll_key = followed.request, build_poll_key(service)
        try:
            head = await self.host.depots.poll_latest(
                spec.url,
                spec.ident,
                channel=spec.channel,
                known=followed.head,
                wait_s=request.wait_s,
            )
        except (SteadError, OSError) as error:
            has_no_depot = isinstance(error, UnavailableError) and not has_depot(self.host, service)
            # Ignore the first failures, which a depot restart can cause.
            if request.failures > 1 and not has_no_depot:
                self._report_poll(
                    service, f"cannot check channel {spec.channel}: {error}", is_held_back=True
                )
            retry_after_s = (
                error.data.get("retry_after_s") if isinstance(error, SteadError) else None
            )
            return RequestResult(
                succeeded=False,
                retry_after_s=retry_after_s if isinstance(retry_after_s, float) else 0.0,
            )
        if build_poll_key(service) != poll_key:
            # The service now follows another depot or channel, so the response is outdated.
            return RequestResult(succeeded=True)
        changed = head != followed.head
        followed.head = head
        return RequestResult(
            succeeded=await self._handle_channel_head(service, head), changed=changed
        )

    async def _handle_channel_head(self, service: Service, head: Ident | None) -> bool:
        """Propose a rollout if the channel head requires one. Return False to retry later."""
        spec = service.spec
        group = spec.service_group
        if reason := self._observed.describe_outdated(group):
            # The head may be quarantined, which this host cannot know.
            self._report_poll(service, reason, is_held_back=True)
            return True
        for _ in range(PROPOSAL_ATTEMPTS):
            rollout = self._observed.get_rollout(group)
            has_moved = service.published.channel_head not in ("", str(head))
            last_good_release = choose_base(rollout, self._proposer.candidates(group)).release
            verdict = evaluate_channel_head(
                rollout,
                last_good_release,
                head,
                spec,
                has_moved=has_moved,
                is_rolling_back=self._observed.get_if_rolling_back(group) is not None,
            )
            has_spec_changed = spec is not service.spec  # It was reloaded during a failed attempt.
            if verdict.target is None or has_spec_changed:
                self._report_poll(service, verdict.reason, is_held_back=verdict.is_held_back)
                if rollout is not None and not rollout.open:
                    await self._end_quarantine(rollout, head)
                if not verdict.retry_later:
                    self._publish_head(service, head)
                return True
            try:
                author = f"channel {spec.channel}"
                await self._proposer.propose(
                    group,
                    RolloutTarget(verdict.target),
                    by=author,
                    why=verdict.reason,
                    head=head,
                    requested=False,
                    urgent=verdict.is_rollback,
                )
            except (MemberTooOldError, LimitError) as error:
                self._report_poll(
                    service, f"{verdict.reason}, but {with_next(error)}", is_held_back=True
                )
                return True
            except ConflictError as error:  # Another member wrote first, so evaluate again.
                self._report_poll(service, f"{verdict.reason}: {error.cause}")
            except (SteadError, OSError) as error:
                if (
                    isinstance(error, SteadError)
                    and error.error_code == ErrorCode.SIGNATURE_REQUIRED
                ):
                    notice = describe_missing_delegation(self.host.ring, str(group))
                    self._report_poll(
                        service, str(notice), is_held_back=True, lacks_delegation=True
                    )
                    return True
                self._report_poll(
                    service,
                    f"{verdict.reason}, but a rollout could not be started: {error}",
                    is_held_back=True,
                )
                return False
            else:
                self._report_poll(service, f"{verdict.reason}: starting a rollout")
                self._publish_head(service, head)
                return True
        return True

    async def _end_quarantine(self, rollout: Rollout, head: Ident | None) -> None:
        """Lift the quarantine of a failed release once the channel has moved on.

        If the channel later returns to that release, the release is tried again.
        """
        updated = rollout.with_channel_head(head)
        if updated is not rollout:
            with suppress(SteadError, OSError):  # The write is retried after the next response.
                await self._proposer.write(updated, over=rollout)

    def _publish_head(self, service: Service, head: Ident | None) -> None:
        """Publish the head of the channel that this member has handled."""
        service.published.set_channel_status(head=str(head or ""))

    def _report_poll(
        self,
        service: Service,
        text: str,
        *,
        is_held_back: bool = False,
        lacks_delegation: bool = False,
    ) -> None:
        """Show the result of a poll. If an update is held back, also publish the reason."""
        service.published.set_channel_status(
            held=text if is_held_back else "", lacks_delegation=lacks_delegation
        )
        if service.records.set_update_message(text):
            self.host.changed.notify_all()
