"""Report an update that fails requests, or that has handled too few to be verified."""

from __future__ import annotations

from collections.abc import Iterable, Mapping

from supervisor.cluster.rollout.core.document import Rollout
from supervisor.cluster.rollout.core.status import summarize_traffic
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.features.symptoms.core.incidents import IncidentKind, Symptom
from supervisor.features.symptoms.core.service_problems import (
    RELEASE_TOPIC,
    RESPONSES_TOPIC,
    TRAFFIC_TOPIC,
)
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.messages.deploy import RolloutState
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.verdict import Level


def add_update_symptoms(
    symptoms: Iterable[Symptom], observed: ObservedRollouts, rollout_statuses: Mapping[str, str]
) -> list[Symptom]:
    """Add the symptoms of updates, and remove the reports of errors that they explain."""
    added = []
    for group, state in rollout_statuses.items():
        if state in (RolloutState.DONE, RolloutState.HALTED, RolloutState.PAUSED):
            rollout = observed.get_rollout(ServiceGroup.parse(group))
            if rollout is not None and (symptom := _build_symptom(rollout, observed)):
                added.append(symptom)
    explained = {
        (symptom.group, RESPONSES_TOPIC) for symptom in added if symptom.topic == RELEASE_TOPIC
    }
    return [
        symptom for symptom in symptoms if (symptom.group, symptom.topic) not in explained
    ] + added


def _build_symptom(rollout: Rollout, observed: ObservedRollouts) -> Symptom | None:
    traffic = summarize_traffic(rollout, observed.view(rollout.group))
    if traffic is None or traffic.level == Level.PASSED:
        return None
    has_failed = traffic.level == Level.FAILED
    next_step = "use the site, or wait for visitors; Stead keeps watching the responses"
    if has_failed:
        next_step = f"stead rollout rollback {rollout.group}"
    elif traffic.errors:
        next_step = f"look for the errors in the log: stead svc logs {rollout.group.service}"
    return Symptom(
        kind=IncidentKind.DEGRADED,
        group=str(rollout.group),
        topic=RELEASE_TOPIC if has_failed else TRAFFIC_TOPIC,
        level=Level(traffic.level),
        failure=ServiceFailure(
            reason=traffic.describe(f"the update to {rollout.target}"),
            since=round(rollout.ended_at or rollout.proposed_at),
        ),
        next_step=next_step,
    )
