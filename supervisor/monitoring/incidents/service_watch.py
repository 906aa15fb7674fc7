"""Watch the responses and crashes of this host's services.

core/service_problems.py decides what counts as a problem. Only what has happened since a service's
last update is considered, so that a fix resolves the incident.
"""

from __future__ import annotations

from collections.abc import Iterator
from dataclasses import dataclass
from typing import TYPE_CHECKING, Final

from supervisor.base import clock
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.model.groups.census import GroupMember, ServiceFailure
from supervisor.model.traffic.responses import NO_RESPONSES, Responses
from supervisor.monitoring.incidents.core import service_problems
from supervisor.monitoring.incidents.core.incidents import IncidentKind, Symptom
from supervisor.monitoring.incidents.core.service_problems import CRASHES_TOPIC, RESPONSES_TOPIC

if TYPE_CHECKING:
    from supervisor.service.host import ServicesHost

BASELINE_S: Final = 300.0
WATCH_S: Final = 600.0  # How long after an update new errors are attributed to it.
OUTAGE_PERIOD_S: Final = 15.0
REGRESSION_PERIOD_S: Final = 60.0
REPORT_AFTER_S: Final = 30.0


@dataclass(slots=True, kw_only=True)
class Observation:
    """What is known about a service since it began to serve in its current `state`.

    `since` is a Unix time. `total_at_update` is the value of the response counters at that time.
    `baseline` holds the responses before the update, and `latest` those before the last check.
    """

    state: RolloutTarget
    since: float
    total_at_update: Responses
    baseline: Responses = NO_RESPONSES
    latest: Responses = NO_RESPONSES


class ServiceWatch:
    """The periodic check of the services' responses and crashes."""

    def __init__(self, host: ServicesHost) -> None:
        self._host = host
        self._observations: dict[str, Observation] = {}  # By group.

    async def check(self) -> list[Symptom]:
        host = self._host
        await host.refresh_request_counters()
        previous, self._observations = self._observations, {}
        symptoms: list[Symptom] = []
        for service in host.services.values():
            group, member = str(service.spec.service_group), service.published.last_member
            if not service.spec.should_run:
                continue
            # While a rollout is updating the service, the update may yet be rolled back.
            if member is None or service.published.rollout_id:
                if group in previous:
                    self._observations[group] = previous[group]
                continue
            observation = self._observations[group] = self._observe(member, previous.get(group))
            if not member.failing:  # A crash loop is an incident of its own.
                symptoms += self._check_member(member, observation)
        return symptoms

    def _observe(self, member: GroupMember, previous: Observation | None) -> Observation:
        """Return the previous observation, or begin a new one if the service has been updated."""
        state = RolloutTarget(member.pkg, member.config_report.active_revision)
        if previous is not None and previous.state == state:
            return previous
        return Observation(
            state=state,
            since=clock.wall(),
            total_at_update=self._host.request_counters.get_total(str(member.group)),
            baseline=previous.latest if previous is not None else NO_RESPONSES,
        )

    def _check_member(self, member: GroupMember, observation: Observation) -> Iterator[Symptom]:
        host, group = self._host, str(member.group)
        why = f"stead --on {host.sys.hostname} why {member.group.service}"
        if crashes := service_problems.describe_crashes(
            host.local_timeline.entries, group, observation.since, clock.wall()
        ):
            yield self._build_symptom(group, CRASHES_TOPIC, crashes, why)
        if member.web is None or not member.serving:
            return
        observation.latest = host.request_counters.get_recent(group, BASELINE_S)
        regression = service_problems.describe_regression(
            self._get_recent(group, observation, REGRESSION_PERIOD_S),
            observation.baseline,
            str(observation.state),
        )
        if regression:
            rollback = f"stead rollout rollback {group}"
            yield self._build_symptom(group, RESPONSES_TOPIC, regression, rollback)
            return
        if clock.wall() - observation.since > WATCH_S:
            observation.baseline = NO_RESPONSES
        if outage := service_problems.describe_outage(
            self._get_recent(group, observation, OUTAGE_PERIOD_S), observation.latest
        ):
            logs = f"stead --on {host.sys.hostname} svc logs {member.group.service}"
            yield self._build_symptom(group, RESPONSES_TOPIC, outage, logs)

    def _get_recent(self, group: str, observation: Observation, period_s: float) -> Responses:
        """Return the responses of the last `period_s`, but none from before the update."""
        counters = self._host.request_counters
        since_update = counters.get_total(group) - observation.total_at_update
        recent = counters.get_recent(group, period_s)
        return recent if recent.requests < since_update.requests else since_update

    def _build_symptom(self, group: str, topic: str, reason: str, next_step: str) -> Symptom:
        return Symptom(
            kind=IncidentKind.DEGRADED,
            group=group,
            host=self._host.sys.hostname,
            topic=topic,
            failure=ServiceFailure(reason=reason, since=round(clock.wall())),
            next_step=next_step,
            report_after_s=REPORT_AFTER_S,
        )
