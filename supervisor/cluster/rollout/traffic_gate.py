"""Check that a member's new instance handles requests as well as the old one did.

A gate exists during a member's turn if the policy has `traffic_check` or `error_counter`. It
measures the old instance before the update, and then puts the new one through these checks:

1. The service's own pages are requested directly, which also works without any traffic.
2. The local reverse proxy shifts requests to the new instance, and their responses are compared.
   They also count towards the verdict of all hosts (see traffic_watch.py).
3. The growth of the service's Prometheus counter is compared.

The decisions are made in model/traffic/. If no instance of the old release is left to compare with,
a check does not fail while a service that this one depends on has gone down. If such an outage
begins during the comparison, the gate waits a while for its end, and then compares anew.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress
from functools import partial
from typing import TYPE_CHECKING, Final

from supervisor.base import clock
from supervisor.cluster.rollout.traffic_probes import find_page_error, measure_increase
from supervisor.model.groups.web_routes import LOCALHOST, format_member_address
from supervisor.model.groups.web_table import TrafficSplit, WebTable
from supervisor.model.spec.error_counter import ErrorCounter
from supervisor.model.spec.update_policy import Policy, TrafficCheck
from supervisor.model.template_rendering.release import build_web_table
from supervisor.model.traffic.comparison import BaselineComparison, SplitComparison
from supervisor.model.traffic.dependencies import Dependencies
from supervisor.model.traffic.error_counter import Increase, describe_counter_regression
from supervisor.model.traffic.evidence import MIN_REQUESTS
from supervisor.model.traffic.responses import NO_SPLIT_RESPONSES, SplitResponses

if TYPE_CHECKING:
    from collections.abc import Callable, Collection

    from supervisor.cluster.rollout.traffic_watch import TrafficWatch
    from supervisor.service.host import HostResources
    from supervisor.service.instance import Service

POLL_S: Final = 0.1
IDLE_POLL_S: Final = 1.0
CONFIRMATION_S: Final = 8.0  # The loss of a database's host is usually detected within this time.
RECOVERY_MAX_S: Final = 90.0  # This allows for a database's restart or failover, and reconnects.
# A service has traffic if it had MIN_REQUESTS in this period.
RECENT_TRAFFIC_S: Final = 20.0
PATIENCE_MIN_S: Final = 1.0  # The proxy reports new traffic within this time once it has a split.
PATIENCE_MAX_S: Final = 9.0
PAGE_ATTEMPTS: Final = 5  # A page fails only if this many requests in a row fail.
PAGE_RETRY_S: Final = 0.5
PAGES_MAX: Final = 4
CONTROL_MAX: Final = 8  # The number of other hosts that serve as the control.
COUNTER_PERIOD_RANGE_S: Final = (5.0, 60.0)


class InstanceChangedError(Exception):
    """The instance that is being checked, its control or a dependency has stopped serving."""


class TrafficGate:
    """The traffic checks of one member's turn.

    `is_update_running` returns whether the new instance is able to serve, and `list_base_members`
    returns the IDs of the members that have not been updated.

    The update must not begin until `has_baseline` is true, and is not done until `wait_reason` is
    empty. `is_checking` is true while the new instance is checked.
    """

    def __init__(
        self,
        host: HostResources,
        service: Service,
        policy: Policy,
        watch: TrafficWatch | None,
        *,
        is_update_running: Callable[[], bool],
        get_remaining_period_s: Callable[[], float],
        list_base_members: Callable[[], Collection[str]],
    ) -> None:
        self._host, self._service, self._policy = host, service, policy
        self._is_update_running = is_update_running
        self._get_remaining_period_s = get_remaining_period_s
        self._list_base_members = list_base_members
        self._group = str(service.spec.service_group)
        self._watch = watch
        self._working_pages: dict[str, bool] = {}  # By path, whether the page has existed.
        self._counter_before: Increase | None = None
        self._dependencies = Dependencies()
        # The time until which the gate waits for another problem to end. It is None until there is
        # one, and already over for a problem from before the update.
        self._recovery_deadline: float | None = None
        self.has_baseline = self.is_checking = False
        self.wait_reason = "measuring the responses before the update"
        self._failure = ""
        self._is_inconclusive = False
        self.held_s = 0.0  # How long the checks have delayed the handover to the new instance.
        if policy.traffic_check is not TrafficCheck.OFF:
            service.overlap.hold_handover(self)
        self._task = service.error_boundary.spawn(self._run, "traffic check")

    @property
    def failure(self) -> str:
        """Why the new instance fails. After an inconclusive check, the rest of the turn counts."""
        if not self._failure and self._is_inconclusive and self._watch is not None:
            return self._watch.judge.regression
        return self._failure

    def close(self, *, is_approved: bool) -> None:
        """Stop checking. A new instance that is not approved never replaces the old one."""
        self._task.cancel()
        self._service.published.set_split(None)
        self._service.overlap.release_handover(self, is_approved=is_approved)

    def give_up(self) -> None:
        """End the checks with the responses so far, because the deadline of the turn is near."""
        self._warn("ending the traffic check early, because --deadline leaves no time for it")
        self._task.cancel()
        self._is_inconclusive = self._policy.traffic_check is not TrafficCheck.OFF
        self._finish()

    async def _run(self) -> None:
        # An unexpected error is reported, and leaves the decision to the health checks.
        with self._service.error_boundary.guard("traffic check"):
            await self._measure_baseline()
            await self._await_end_of_outage()
            if self._has_other_problem():  # The update may be what ends that problem.
                self._recovery_deadline = clock.now()
            self.has_baseline = True
            self._failure = await self._check_responses_until_decided()
            if not self.failure:
                self._service.overlap.release_handover(self, is_approved=True)
                self._failure = await self._check_counter()
        self._finish()

    async def _await_end_of_outage(self) -> None:
        watch = self._watch
        if watch and watch.has_outage and self._policy.traffic_check is not TrafficCheck.OFF:
            self._set_wait_reason("waiting for the errors on the updated hosts to end")
            await self._wait_until(lambda: not watch.has_outage)

    def _has_other_problem(self) -> bool:
        return self._is_dependency_down() or (self._watch is not None and self._watch.is_excusing)

    def _must_await_recovery(self) -> bool:
        """Return whether another problem hides the update's errors, and may yet end in time."""
        if not (self._has_traffic and self._has_other_problem()):
            return False
        self._recovery_deadline = self._recovery_deadline or clock.now() + RECOVERY_MAX_S
        return clock.now() < self._recovery_deadline

    async def _await_recovery(self) -> None:
        if self._must_await_recovery():
            self._set_wait_reason(
                "waiting for a dependency to recover before checking the responses"
            )
            await self._wait_until(lambda: not self._must_await_recovery())

    def _finish(self) -> None:
        self.has_baseline, self.is_checking = True, False
        self._service.published.set_split(None)
        if self._watch is not None:
            self._watch.end_split()
        if not self.failure:
            self._service.overlap.release_handover(self, is_approved=True)
        self._set_wait_reason("")

    def _warn(self, message: str) -> None:
        self._host.journal.write("change", self._service.name, message, level="warning")

    async def _check_responses_until_decided(self) -> str:
        """Check the new instance, and begin again whenever it stops serving or is replaced."""
        while True:
            self._set_wait_reason("checking the responses")
            await self._wait_until(self._is_update_running)
            self.is_checking, start_id = True, self._service.run.process.start_id
            with suppress(InstanceChangedError):
                failure = await self._check_responses()
                if self._is_update_running() and self._service.run.process.start_id == start_id:
                    return failure
            self._service.published.set_split(None)
            await self._await_recovery()

    async def _wait_until(self, condition: Callable[[], bool]) -> None:
        while not condition():
            await self._host.changed.wait_for_change_since(self._host.changed.count, IDLE_POLL_S)

    def _set_wait_reason(self, reason: str) -> None:
        if reason != self.wait_reason:
            self.wait_reason = reason
            self._host.rollout_wakeup.set()

    async def _measure_baseline(self) -> None:
        member = self._service.published.last_member
        if member is None or not member.serving:
            return  # Any new instance is an improvement.
        self._update_dependencies()
        if member.web is not None and self._policy.traffic_check is not TrafficCheck.OFF:
            address = format_member_address(LOCALHOST, member)
            self._working_pages = {}
            for path in member.web.paths[:PAGES_MAX]:
                if not await find_page_error(address, member.web, path, must_exist=True):
                    self._working_pages[path] = True
                elif not await find_page_error(address, member.web, path):
                    self._working_pages[path] = False
        self._counter_before = await self._measure_counter()

    async def _check_responses(self) -> str:
        """Check the pages and the proxy's counters, and return the failure if there is one."""
        service = self._service
        if self._policy.traffic_check is TrafficCheck.OFF or service.run.prepared is None:
            return ""
        web = build_web_table(service.spec, service.run.prepared, service.run.cfg or {})
        if web is None:
            return ""
        is_held, started_at = service.overlap.awaits_handover, clock.now()
        try:
            return await self._check_pages(web) or await self._shift_traffic(web)
        finally:
            self.held_s = clock.now() - started_at if is_held else 0.0

    async def _check_pages(self, web: WebTable) -> str:
        for path in (path for path in self._working_pages if path in web.paths):
            error = await self._request_new_page(web, path)
            if error and self._dependencies.serving and not self._list_control():
                await asyncio.sleep(CONFIRMATION_S)
                error = (
                    "" if self._is_dependency_down() else await self._request_new_page(web, path)
                )
            if error:
                return f"the page {path} worked before the update, but now {error}"
        return ""

    async def _request_new_page(self, web: WebTable, path: str) -> str:
        """Return a page's error if it fails consistently, and only on the new instance."""
        error = ""
        request = partial(find_page_error, web=web, path=path, must_exist=self._working_pages[path])
        for _ in range(PAGE_ATTEMPTS):
            error = await request(f"{LOCALHOST}:{web.port}", is_marked=self._has_old_instance)
            control = self._list_control()
            if not error or (control and await request(control[0])):
                return ""
            await asyncio.sleep(PAGE_RETRY_S)
        return error

    async def _shift_traffic(self, web: WebTable) -> str:
        """Compare the responses, and return the failure if there is one."""
        await self._host.refresh_request_counters()
        if self._watch is None or not self._host.request_counters.has_proxy:
            return ""
        checks_latency = self._policy.traffic_check is TrafficCheck.LATENCY
        comparison: SplitComparison | BaselineComparison
        if self._has_old_instance:
            comparison = SplitComparison(
                started_at=clock.now(),
                min_duration_s=self._get_remaining_period_s(),
                patience_s=self._choose_patience_s(),
                judge=self._watch.judge,
                checks_latency=checks_latency,
            )
        else:
            # The health-check period may have passed during an outage.
            min_duration_s = self._choose_patience_s() if self._recovery_deadline else 0.0
            comparison = BaselineComparison(
                started_at=clock.now(),
                duration_s=max(min_duration_s, self._get_remaining_period_s()),
                baseline=self._watch.tally.baseline,
                judge=self._watch.judge,
                checks_latency=checks_latency,
            )
        return await self._compare(web, comparison, self._watch)

    async def _compare(
        self, web: WebTable, comparison: SplitComparison | BaselineComparison, watch: TrafficWatch
    ) -> str:
        host = self._host
        nonce = f"{host.random_source.getrandbits(32):08x}"
        counted: dict[str, SplitResponses] = {}  # What the watch has received, by split ID.
        while self._is_update_running() and not self._must_await_recovery():
            control = self._list_control() if comparison.share < 1 else ()
            if isinstance(comparison, SplitComparison):
                if not control:
                    break
                comparison.set_patience(self._choose_patience_s())
            elif self._is_dependency_down():
                return ""
            split = TrafficSplit(
                id=f"{nonce}-{comparison.round}",
                share=comparison.share if control else 1.0,
                candidate=f"{LOCALHOST}:{web.port}",
                control=control,
            )
            self._service.published.set_split(split)
            self._set_wait_reason(f"checking the responses with {split.share:.0%} of the requests")
            await asyncio.sleep(POLL_S)
            await host.refresh_request_counters()
            responses = host.request_counters.get_split(self._group, split.id)
            before, counted[split.id] = counted.get(split.id, NO_SPLIT_RESPONSES), responses
            await watch.add_split(
                responses.candidate - before.candidate, responses.control - before.control
            )
            if watch.failure:
                return watch.failure
            if (verdict := comparison.update(responses, clock.now())).is_final:
                self._service.published.set_split(None)
                if responses == NO_SPLIT_RESPONSES and self._has_traffic:
                    self._warn("the reverse proxy reported no requests to compare; it may be old")
                self._is_inconclusive = verdict.is_inconclusive
                return verdict.failure
        raise InstanceChangedError

    @property
    def _has_traffic(self) -> bool:
        history = self._host.request_counters.get_history(self._group)
        return history.get_recent(clock.now() - RECENT_TRAFFIC_S).requests >= MIN_REQUESTS

    def _choose_patience_s(self) -> float:
        """Return how long to wait for enough requests to compare."""
        patience_s = min(PATIENCE_MAX_S, self._policy.min_healthy_s)
        return max(PATIENCE_MIN_S, patience_s if self._has_traffic else 0.0)

    @property
    def _has_old_instance(self) -> bool:
        return self._service.overlap.serving_old_run is not None

    def _list_control(self) -> tuple[str, ...]:
        """Return the address of the old instance, or else those of the hosts that run the base."""
        own = self._service.published.last_member
        if own is None or own.web is None:
            return ()
        if self._has_old_instance:
            return (format_member_address(LOCALHOST, own),)
        base_members = set(self._list_base_members()) - {own.sys.member_id}
        peers = [
            format_member_address(peer.sys.ip, peer)
            for peer in self._service.host.census.serving_members(own.group)
            if peer.sys.member_id in base_members
            and peer.web is not None
            and (peer.web.domains, peer.web.paths) == (own.web.domains, own.web.paths)
        ]
        return tuple(peers[:CONTROL_MAX])

    def _update_dependencies(self) -> None:
        service, history = self._service, self._host.request_counters.get_history(self._group)
        self._dependencies.update(service.host.census, service.spec, history, clock.now())

    def _is_dependency_down(self) -> bool:
        self._update_dependencies()
        return self._dependencies.is_down

    async def _measure_counter(self) -> Increase | None:
        if not self._policy.error_counter:
            return None
        minimum_s, maximum_s = COUNTER_PERIOD_RANGE_S
        counter = ErrorCounter.parse(self._policy.error_counter, "error counter")
        return await measure_increase(
            counter, min(max(self._policy.min_healthy_s, minimum_s), maximum_s)
        )

    async def _check_counter(self) -> str:
        name = self._policy.error_counter
        if not name:
            return ""
        if self._counter_before is None:
            self._warn(f"not checking {name}, because it could not be read before the update")
            return ""
        self._set_wait_reason(f"watching {name}")
        await self._wait_until(lambda: not self._has_old_instance)
        if (after := await self._measure_counter()) is None:
            return f"{name} could be read before the update, but not after it"
        if not after.has_samples:
            self._warn(f"{name} has no samples; it has never been incremented, or does not exist")
        if self._is_dependency_down():
            return ""
        return describe_counter_regression(name, after, self._counter_before)
