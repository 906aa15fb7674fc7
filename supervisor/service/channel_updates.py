"""Update services that follow a depot channel without coordinating with other hosts.

A channel is a named set of releases, such as `stable`. Its head is its latest release.

An update polls the depot, installs the new release alongside the old one, renders its files as a
dry run, and then switches to it. The decisions are made in lifecycle/release_choice.py.

- Everything that can be checked without a restart happens while the old release is still serving.
  This covers installing all dependencies and rendering with this host's configuration. A release
  that fails at this stage is quarantined, and the service is unaffected.
- If the service fails after the switch, it rolls back to the old release (see
  auto_rollback/state.py).
- If a service has a fully qualified ident or no update strategy, the depot's response is only
  displayed.
- In a group that uses rollouts, one member polls for the whole group (see
  rollout/channel_poller.py).
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Hashable, Mapping
from functools import partial
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import InputError, ServiceError, SteadError
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.model.groups.turns import RolloutRole
from supervisor.model.lifecycle import release_choice
from supervisor.model.lifecycle.events import BACKOFF_STATES, ServiceState
from supervisor.model.spec.spec import Strategy, describe_rejection
from supervisor.model.template_rendering.core.binds import NotFedError
from supervisor.model.template_rendering.release import prepare_release
from supervisor.service.data.image import prepare_update
from supervisor.service.error_isolation import LoopErrorBoundary
from supervisor.service.host_interfaces import HostPort
from supervisor.service.instance import Service

CHECK_INTERVAL_S: Final = 1.0  # The minimum interval between checks for polls that are due.


class ChannelPoll(Struct):
    """The polling schedule of one service or service group."""

    due_at: float  # The time of the next poll, on the monotonic clock.
    failed_polls: int = 0  # The number of consecutive failed polls.
    task: asyncio.Task[None] | None = None

    def postpone_until(self, due: float) -> None:
        self.due_at = due

    def set_task(self, task: asyncio.Task[None]) -> None:
        self.task = task

    def schedule_next(self, host: HostPort, period_s: float, *, depot_responded: bool) -> None:
        self.failed_polls = 0 if depot_responded else self.failed_polls + 1
        self.due_at = clock.now() + release_choice.next_poll_s(
            period_s, self.failed_polls, host.random_source.random()
        )


async def keep_polling(
    host: HostPort,
    get_services: Callable[[], Mapping[Hashable, Service]],
    start_poll: Callable[[Service, ChannelPoll], None],
    *,
    initial_spread_s: float | None = None,
) -> None:
    """Start polls as they become due, until cancelled.

    `get_services` returns the services to poll and is called again after every change in the ring.
    `start_poll` starts the poll for one of them. Each key has its own schedule, so requests are
    spread out and a slow depot delays only its own services. When a key disappears, its poll is
    cancelled.

    The first polls are spread over `initial_spread_s` seconds, which defaults to the update period.
    """
    polls: dict[Hashable, ChannelPoll] = {}
    period_s = host.settings.update_period_s
    error_boundary = LoopErrorBoundary(host, "checking for updates")
    ring_changes = ChangeWatch(host.sync.services_notified)
    services: Mapping[Hashable, Service] = {}
    while True:
        now = clock.now()
        if ring_changes.consume_if_due():
            services = get_services()
            for key in polls.keys() - services.keys():
                if (task := polls[key].task) is not None:
                    task.cancel()
            polls = {
                key: polls.get(key)
                or ChannelPoll(now + (initial_spread_s or period_s) * host.random_source.random())
                for key in services
            }
        for key, poll in polls.items():
            is_idle = poll.task is None or poll.task.done()
            if poll.due_at <= now and is_idle and not host.shutdown_reason:
                with error_boundary.guard(services[key].name):
                    start_poll(services[key], poll)
        await asyncio.sleep(min(CHECK_INTERVAL_S, period_s / 2))
        # A poll in progress still counts as due.
        await ring_changes.wait_until_due(
            min((poll.due_at for poll in polls.values()), default=None)
        )


async def follow_channels(host: HostPort) -> None:
    """Poll the channels of all services on this host until cancelled."""
    await keep_polling(
        host,
        lambda: {build_poll_key(service): service for service in host.services.values()},
        partial(start_poll_if_useful, host),
    )


def start_poll_if_useful(host: HostPort, service: Service, poll: ChannelPoll) -> None:
    """Start a poll for the service, unless the result would be of no use."""
    # The record's `choice` is the selected release. It is None until the first start.
    if service.is_unloading or service.records.current.choice is None:
        return
    if service.spec.strategy is Strategy.ROLLING:
        poll.due_at = clock.now() + host.settings.update_period_s
        record_group_head(host, service)
    elif is_ready_to_update(service) or not release_choice.updates_automatically(service.spec):
        poll.task = service.error_boundary.spawn(
            partial(poll_channel, host, service, poll), "update"
        )


def build_poll_key(service: Service) -> tuple[object, ...]:
    """Return a key that changes whenever the service needs a new polling schedule."""
    spec = service.spec
    return service.name, spec.ident, spec.channel, spec.url, spec.strategy


async def poll_channel(host: HostPort, service: Service, poll: ChannelPoll) -> None:
    if release_choice.updates_automatically(service.spec):
        depot_responded = await update_service(host, service)
    else:
        depot_responded = await fetch_latest_for_status(host, service)
    poll.schedule_next(
        host,
        release_choice.poll_period_s(service.spec, host.settings.update_period_s),
        depot_responded=depot_responded,
    )


def record_group_head(host: HostPort, service: Service) -> None:
    """Record the channel's latest release as published by the group's polling member."""
    heads = [
        service.published.channel_head,
        *(
            member.channel_head
            for member in host.census.reachable_members(service.spec.service_group)
        ),
    ]
    if head := next(filter(None, heads), ""):
        service.records.record_channel_head(
            Ident.parse_full(head), service.spec.channel, clock.wall()
        )


async def fetch_latest_for_status(host: HostPort, service: Service) -> bool:
    """Fetch the channel's latest release for display in the service's status.

    Return whether the depot responded. Errors are not reported.
    """
    spec = service.spec
    try:
        head = await host.depots.fetch_latest(
            spec.url, release_choice.get_polled_ident(spec), channel=spec.channel
        )
    except SteadError, OSError:
        return False
    if service.spec is spec:
        service.records.record_channel_head(head, spec.channel, clock.wall())
    return True


def is_ready_to_update(service: Service) -> bool:
    """Return whether the service updates automatically and is in a state that allows it.

    An enabled job is updated between its runs. Other services are updated while they are ready,
    starting or waiting to restart after a failure. No service is updated during a rollout.
    """
    spec, machine = service.spec, service.machine
    rollouts = service.host.rollout_driver
    is_in_rollout = rollouts.get_role(spec.service_group) is not RolloutRole.NONE
    if is_in_rollout and rollouts.follows_rollouts(spec):
        return False
    stable_states = (
        (ServiceState.DOWN,)
        if service.job is not None and spec.should_run
        else (ServiceState.READY, *BACKOFF_STATES, ServiceState.STARTING)
    )
    is_stable = machine.state in stable_states and service.records.current.choice is not None
    return release_choice.updates_automatically(spec) and is_stable


async def update_service(host: HostPort, service: Service) -> bool:
    """Poll the depot and update the service if necessary.

    Return False after a depot or disk error.
    """
    spec = service.spec
    try:
        head = await host.depots.fetch_latest(spec.url, spec.ident, channel=spec.channel)
        if service.spec is not spec:
            return True  # The spec was replaced during the request, so the response is outdated.
        service.records.record_channel_head(head, spec.channel, clock.wall())
        choice = service.records.current.choice
        assert choice is not None
        verdict = release_choice.decide(spec, choice, head)
        report_poll(host, service, verdict.reason, verdict.target)
        if verdict.target is None:
            return True
        await host.depots.install(spec.url, verdict.target, channel=spec.channel)
        if service.records.current.choice == choice and service.spec is spec:
            await switch_release(host, service, verdict.target, verdict.reason)
    except (SteadError, OSError) as error:
        report_poll(host, service, f"cannot update: {error}")
        return False
    return True


async def switch_release(host: HostPort, service: Service, target: Ident, reason: str) -> None:
    """Switch to the target release if a dry run succeeds, or quarantine it otherwise."""
    try:
        package = host.installed_packages.get(target)
        await host.depots.run_install_hooks(package, service.spec.hook_timeouts.get("install"))
        prepared = prepare_release(host, service.spec, package)
        await prepare_update(host.installed_packages, service.name, service.release, package)
        service.configuration.render_dry_run(prepared, service.configuration.state.document)
    except NotFedError:
        pass  # An unsatisfied bind does not mean that the release is broken.
    except (InputError, ServiceError) as error:
        reason = describe_rejection(service.spec, error)
        service.records.quarantine(target, reason)
        report_poll(
            host,
            service,
            f"rejected {target}: {reason}; the release is quarantined until channel "
            f"{service.spec.channel} has another release",
        )
        return
    host.journal.write("update", service.name, f"{reason}: switching", target=str(target))
    service.switch_to(target, f"update to {target}: {reason}")


def report_poll(host: HostPort, service: Service, text: str, release: Ident | None = None) -> None:
    """Record the result of a poll, and write it to the journal if it has changed."""
    if service.records.set_update_message(text, release):
        host.changed.notify_all()
