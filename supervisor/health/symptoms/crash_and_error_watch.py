"""Watch the responses and crashes of this host's services.

core/crash_and_error_rules.py decides what counts as a problem. Only what has happened since a
service's last update is considered, so that a fix resolves the incident. ring_symptoms.py reports
the errors that began with an update.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING, Final

from msgspec import Struct, field

from supervisor.base import clock
from supervisor.cluster.rollout.core.target import RolloutTarget
from supervisor.health.symptoms.core import crash_and_error_rules
from supervisor.health.symptoms.core.crash_and_error_rules import CRASHES_TOPIC, RESPONSES_TOPIC
from supervisor.model.groups.census import GroupMember, ServiceFailure
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.traffic.dependencies import Dependencies
from supervisor.model.traffic.outage import OutageDetector
from supervisor.model.traffic.responses import Responses

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# A service that gets no requests cannot show that it has recovered, so its errors expire.
ERRORS_EXPIRE_S: Final = 900.0
REPORT_AFTER_S: Final = 30.0


class Observation(Struct, kw_only=True):
    """What is known about a service since it began to serve in its current `state`.

    `since` and `last_error_at` are Unix times. `total` is the value of the response counters at the
    last check.
    """

    state: RolloutTarget
    since: float
    total: Responses
    last_change: tuple[int, int] = (0, 0)  # The process, and when its state last changed.
    last_error_at: float = 0.0
    outage: OutageDetector = field(default_factory=OutageDetector)
    dependencies: Dependencies = field(default_factory=Dependencies)


class ServiceWatch:
    """The periodic check of the services' responses and crashes."""

    def __init__(self, host: HostPort) -> None:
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
            total=self._host.request_counters.get_history(str(member.group)).total,
        )

    def _check_member(self, member: GroupMember, observation: Observation) -> Iterator[Symptom]:
        host, group = self._host, str(member.group)
        why = f"stead --on {host.sys.hostname} why {member.group.service}"
        if crashes := crash_and_error_rules.describe_crashes(
            host.local_timeline.entries, group, observation.since, clock.wall()
        ):
            yield self._build_symptom(group, CRASHES_TOPIC, crashes, why)
        if member.web is not None and (failing := self._find_outage(member, observation)):
            logs = f"stead --on {host.sys.hostname} svc logs {member.group.service}"
            reason = crash_and_error_rules.describe_outage(failing)
            yield self._build_symptom(group, RESPONSES_TOPIC, reason, logs)

    def _find_outage(self, member: GroupMember, observation: Observation) -> Responses | None:
        """Count the responses since the last check, and return those of the current outage."""
        host, dependencies = self._host, observation.dependencies
        history = host.request_counters.get_history(str(member.group))
        added, observation.total = history.total - observation.total, history.total
        was_down = dependencies.is_down
        dependencies.update(
            host.census, host.services[member.group.service].spec, history, clock.now()
        )
        # Errors from before a repair say nothing about the service as it is now.
        change = (member.instance_id, member.state_changed_at)
        has_changed, observation.last_change = change != observation.last_change, change
        if not member.serving or has_changed or (was_down and not dependencies.is_down):
            observation.outage = OutageDetector()
            return None
        observation.outage.update(added, history.window)
        if added.errors:
            observation.last_error_at = clock.wall()
        has_expired = clock.wall() - observation.last_error_at > ERRORS_EXPIRE_S
        return None if has_expired else observation.outage.failing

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
