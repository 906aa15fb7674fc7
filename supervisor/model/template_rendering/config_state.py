"""Track and report which version of its group's configuration a service is using.

A report refers to the newest version that the service has read, so `config apply` can tell when all
members have read it. Failures and delays are reported with a reason. A version is `rendered` once
the running process has been started or reconfigured with it and is serving.
"""

from __future__ import annotations

from msgspec import Struct

from supervisor.model.groups.census import ConfigReport, UpdateOutcome
from supervisor.model.groups.config import NO_REVISION, ConfigDocument
from supervisor.model.lifecycle.events import BACKOFF_STATES, ServiceState


class ConfigState(Struct, frozen=True, kw_only=True):
    """The result of the latest attempt to render a service's configuration.

    `document` is the document that was last rendered, and `newest_version` was the newest version
    at the time. `rejection_reason` explains why they differ or why nothing could be rendered.
    `waiting_for` describes what is missing if the version could not be validated yet. `is_pending`
    is true while this host is still determining the result.
    """

    newest_version: int = NO_REVISION
    document: ConfigDocument | None = None
    rejection_reason: str = ""
    waiting_for: str = ""
    is_pending: bool = False

    @property
    def effective_version(self) -> int:
        return self.document.version if self.document is not None else NO_REVISION

    @property
    def effective_hash(self) -> str:
        return self.document.id.hash if self.document is not None else ""


def build_config_report(
    config_state: ConfigState,
    state: ServiceState,
    state_reason: str,
    *,
    applied: int,
    acted_on: bool,
    blocked: str,
    trouble: str,
) -> ConfigReport:
    """Build the configuration report that a member publishes.

    `state_reason` is the reason for the service's state. `applied` is the version that the process
    is using, and `acted_on` is true if it has picked up all rendered files. `blocked` is the reason
    why a start is waiting, and `trouble` is the error from the last reconfigure.
    """
    outcome, reason = UpdateOutcome.PENDING, ""
    if config_state.rejection_reason:
        outcome, reason = UpdateOutcome.FAILED, config_state.rejection_reason
    elif config_state.is_pending:
        pass
    elif state in BACKOFF_STATES:
        outcome, reason = UpdateOutcome.FAILED, state_reason
    elif state is ServiceState.WAITING and blocked:
        outcome, reason = UpdateOutcome.ACCEPTED, blocked
    elif state is ServiceState.READY and config_state.waiting_for:
        outcome, reason = UpdateOutcome.ACCEPTED, config_state.waiting_for
    elif state is ServiceState.READY and trouble:
        outcome, reason = UpdateOutcome.FAILED, trouble
    elif state is ServiceState.READY and acted_on:
        outcome = UpdateOutcome.RENDERED
    return ConfigReport(
        revision=config_state.newest_version,
        active_revision=applied,
        outcome=outcome,
        failure_reason=reason,
    )
