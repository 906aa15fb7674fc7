"""Tests for the report in which a service states whether it has applied its group's
configuration.
"""

from __future__ import annotations

from typing import Any

import pytest

from supervisor.model.groups.census import ConfigReport, UpdateOutcome
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.template_rendering.config_state import ConfigState, build_config_report

VERSION_7 = ConfigState(newest_version=7, document=ConfigDocument(7, ""))
REJECTED = ConfigState(
    newest_version=7, document=ConfigDocument(6, ""), rejection_reason="does not fit"
)
WAITING = ConfigState(newest_version=7, waiting_for="has lost bind redis")
# `applied` is the version in use, and `acted_on` means that the process has picked up all rendered
# files. `blocked` is the reason why a start is waiting, and `trouble` is the last reconfigure
# error.
DEFAULT_ARGS: dict[str, Any] = {"applied": 7, "acted_on": True, "blocked": "", "trouble": ""}


@pytest.mark.parametrize(
    ("config_state", "state", "overrides", "outcome", "reason"),
    [
        (VERSION_7, ServiceState.READY, {}, UpdateOutcome.RENDERED, ""),
        (
            VERSION_7,
            ServiceState.READY,
            {"acted_on": False, "applied": 6},
            UpdateOutcome.PENDING,
            "",
        ),
        (
            VERSION_7,
            ServiceState.READY,
            {"trouble": "the reconfigure hook failed"},
            UpdateOutcome.FAILED,
            "the reconfigure hook failed",
        ),
        (VERSION_7, ServiceState.STARTING, {}, UpdateOutcome.PENDING, ""),
        (VERSION_7, ServiceState.STOPPING, {"acted_on": False}, UpdateOutcome.PENDING, ""),
        (VERSION_7, ServiceState.WAITING, {}, UpdateOutcome.PENDING, ""),
        (
            VERSION_7,
            ServiceState.WAITING,
            {"blocked": "nobody runs redis.default"},
            UpdateOutcome.ACCEPTED,
            "nobody runs redis.default",
        ),
        (VERSION_7, ServiceState.BACKOFF, {}, UpdateOutcome.FAILED, "it is so"),
        (VERSION_7, ServiceState.CRASH_LOOPING, {}, UpdateOutcome.FAILED, "it is so"),
        (REJECTED, ServiceState.READY, {"applied": 6}, UpdateOutcome.FAILED, "does not fit"),
        (
            REJECTED,
            ServiceState.WAITING,
            {"applied": 6, "blocked": "x"},
            UpdateOutcome.FAILED,
            "does not fit",
        ),
        (
            WAITING,
            ServiceState.READY,
            {"acted_on": False},
            UpdateOutcome.ACCEPTED,
            "has lost bind redis",
        ),
    ],
)
def test_outcome_depends_on_config_state_and_service_state(
    config_state: ConfigState,
    state: ServiceState,
    overrides: dict[str, Any],
    outcome: UpdateOutcome,
    reason: str,
) -> None:
    """The outcome is RENDERED only if the service is ready and uses all the new files.

    ACCEPTED means that the version is valid but not yet in use. "it is so" stands for the reason
    for the service's state.
    """
    arguments = DEFAULT_ARGS | overrides
    assert build_config_report(config_state, state, "it is so", **arguments) == ConfigReport(
        revision=7, active_revision=arguments["applied"], outcome=outcome, failure_reason=reason
    )


@pytest.mark.parametrize("state", ServiceState)
def test_only_a_ready_service_reports_rendered(state: ServiceState) -> None:
    outcome = build_config_report(VERSION_7, state, "", **DEFAULT_ARGS).outcome
    if state is ServiceState.READY:
        assert outcome is UpdateOutcome.RENDERED
    else:
        assert outcome is not UpdateOutcome.RENDERED
