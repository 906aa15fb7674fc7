"""Tests for the report in which a service states whether it has applied its group's
configuration.

RENDERED means that the service is ready and uses the new files. ACCEPTED means that the service has
read the new version, but is waiting for something else, such as a bind (a dependency).
"""

from __future__ import annotations

import pytest

from supervisor.model.groups.census import ConfigReport, UpdateOutcome
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.template_rendering.config_state import ConfigState, build_config_report

VERSION_7 = ConfigState(newest_version=7, document=ConfigDocument(7, ""))
REJECTED = ConfigState(
    newest_version=7, document=ConfigDocument(6, ""), rejection_reason="does not fit"
)
MISSING_BIND = ConfigState(newest_version=7, waiting_for="has lost bind redis")
STATE_REASON = "the process exited"


def build_report(
    config: ConfigState,
    state: ServiceState,
    *,
    applied: int = 7,
    acted_on: bool = True,
    blocked: str = "",
    trouble: str = "",
) -> ConfigReport:
    """Build the report of a service whose process uses the version `applied`.

    `acted_on` means that the process has picked up all rendered files. `blocked` is the reason why
    a start is waiting, and `trouble` is the last reconfigure error.
    """
    return build_config_report(
        config,
        state,
        state_reason=STATE_REASON,
        applied=applied,
        acted_on=acted_on,
        blocked=blocked,
        trouble=trouble,
    )


def test_ready_service_that_uses_the_new_files_reports_rendered() -> None:
    report = build_report(VERSION_7, ServiceState.READY)
    assert report == ConfigReport(
        revision=7, active_revision=7, outcome=UpdateOutcome.RENDERED, failure_reason=""
    )


def test_ready_service_that_uses_the_old_files_reports_pending() -> None:
    report = build_report(VERSION_7, ServiceState.READY, acted_on=False, applied=6)
    assert report == ConfigReport(
        revision=7, active_revision=6, outcome=UpdateOutcome.PENDING, failure_reason=""
    )


def test_service_with_a_reconfigure_error_reports_failed() -> None:
    report = build_report(VERSION_7, ServiceState.READY, trouble="the reconfigure hook failed")
    assert report == ConfigReport(
        revision=7,
        active_revision=7,
        outcome=UpdateOutcome.FAILED,
        failure_reason="the reconfigure hook failed",
    )


def test_starting_service_reports_pending() -> None:
    report = build_report(VERSION_7, ServiceState.STARTING)
    assert report == ConfigReport(
        revision=7, active_revision=7, outcome=UpdateOutcome.PENDING, failure_reason=""
    )


def test_stopping_service_reports_pending() -> None:
    report = build_report(VERSION_7, ServiceState.STOPPING, acted_on=False)
    assert report == ConfigReport(
        revision=7, active_revision=7, outcome=UpdateOutcome.PENDING, failure_reason=""
    )


def test_waiting_service_that_is_not_blocked_reports_pending() -> None:
    report = build_report(VERSION_7, ServiceState.WAITING)
    assert report == ConfigReport(
        revision=7, active_revision=7, outcome=UpdateOutcome.PENDING, failure_reason=""
    )


def test_service_whose_start_is_blocked_reports_accepted() -> None:
    report = build_report(VERSION_7, ServiceState.WAITING, blocked="nobody runs redis.default")
    assert report == ConfigReport(
        revision=7,
        active_revision=7,
        outcome=UpdateOutcome.ACCEPTED,
        failure_reason="nobody runs redis.default",
    )


def test_service_in_backoff_reports_failed() -> None:
    report = build_report(VERSION_7, ServiceState.BACKOFF)
    assert report == ConfigReport(
        revision=7, active_revision=7, outcome=UpdateOutcome.FAILED, failure_reason=STATE_REASON
    )


def test_crash_looping_service_reports_failed() -> None:
    report = build_report(VERSION_7, ServiceState.CRASH_LOOPING)
    assert report == ConfigReport(
        revision=7, active_revision=7, outcome=UpdateOutcome.FAILED, failure_reason=STATE_REASON
    )


def test_ready_service_with_a_rejected_version_reports_failed() -> None:
    report = build_report(REJECTED, ServiceState.READY, applied=6)
    assert report == ConfigReport(
        revision=7, active_revision=6, outcome=UpdateOutcome.FAILED, failure_reason="does not fit"
    )


def test_blocked_service_with_a_rejected_version_reports_failed() -> None:
    report = build_report(
        REJECTED, ServiceState.WAITING, applied=6, blocked="nobody runs redis.default"
    )
    assert report == ConfigReport(
        revision=7, active_revision=6, outcome=UpdateOutcome.FAILED, failure_reason="does not fit"
    )


def test_ready_service_with_a_missing_bind_reports_accepted() -> None:
    report = build_report(MISSING_BIND, ServiceState.READY, acted_on=False)
    assert report == ConfigReport(
        revision=7,
        active_revision=7,
        outcome=UpdateOutcome.ACCEPTED,
        failure_reason="has lost bind redis",
    )


@pytest.mark.parametrize("state", ServiceState)
def test_only_a_ready_service_reports_rendered(state: ServiceState) -> None:
    outcome = build_report(VERSION_7, state).outcome
    if state is ServiceState.READY:
        assert outcome is UpdateOutcome.RENDERED
    else:
        assert outcome is not UpdateOutcome.RENDERED
