"""Check that `stead apply` writes to the ring only what its plan has shown."""

from __future__ import annotations

import re
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from typing import Any, Final

import pytest

from stead.apply import plan_and_result_output
from stead.apply.executor import Executor
from stead.plan import plan_steps
from stead.plan.fleet_plan import FleetPlan
from stead.plan.lines import PlanLine
from supervisor.base.control.messages import Request
from supervisor.client import sending
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.fleet_view import read_view
from supervisor.fleet.messages import PublishFleet
from supervisor.model.spec.spec import ServiceGroup
from tests.support.sim.fleet.checkers import Rule, ViolationError
from tests.support.sim.fleet.fleet import Fleet

# Any other request counts as a write.
READS: Final = {
    *("InspectRing", "GetFleet", "GetHostState", "CheckDepot", "CheckGroups", "ReadNeeds"),
    *("CompareFleetSecrets", "GetSecretRecipients", "InspectBackups", "ListCertificates"),
    *("AwaitFleet", "AwaitReaders", "CheckFleetStatus", "GetSupervisorStatus"),
    *("InspectProjects", "GetLock", "GetStatus", "FindUnsavedData"),
}
VALUE_WRITES: Final = {"StoreFleetSecret", "CopyFleetSecret"}
READER_WRITES: Final = {"ChangeSecretReaders", "ExcludeReaders"}
WRITES: Final[dict[type, set[str]]] = {
    plan_steps.StoreSecrets: {*VALUE_WRITES, "ConsentToReaders"},
    plan_steps.DiscardCertificates: {"RemoveAuthority", "ChangeSecretReaders"},
    plan_steps.ShareCertificate: {"ChangeCertificateHosts"},
    plan_steps.SetCertificateAuthority: {"SetAuthority"},
    plan_steps.StageCertificateAuthority: {"StageAuthority"},
    plan_steps.RestoreGroupFiles: {"UploadFile", "StoreSecret", "RestoreDocument"},
    plan_steps.LinkHosts: {"LoadService", "ApplyConfig"},
    plan_steps.UnlinkHosts: {"UnloadService", "ApplyConfig"},
    plan_steps.PublishRevision: {"StageConfigs", "PublishFleet"},
    plan_steps.GrantSecretAccess: VALUE_WRITES | READER_WRITES,
    plan_steps.RemoveSecretAccess: READER_WRITES,
}


class CommandKilled(BaseException):
    """The end of the command's process, which none of its handlers sees."""


class PlanChecker:
    """Watches the commands of a fleet. If `steps_to_live` is set, that many steps may still run."""

    def __init__(self, fleet: Fleet, monkeypatch: pytest.MonkeyPatch) -> None:
        self.steps_to_live: int | None = None
        self._fleet, self._is_paused = fleet, False
        self._shown: list[PlanLine] = []
        self._remaining: list[plan_steps.Step] = []
        self._running: plan_steps.Step | None = None
        self._send, self._run_step = sending.send_through, Executor.run_step
        show_plan, show_lines = (
            plan_and_result_output.show_plan,
            plan_and_result_output.show_plan_lines,
        )

        def record_plan(plan: FleetPlan, *arguments: Any) -> None:
            self._shown, self._remaining = [], list(plan.steps)
            show_plan(plan, *arguments)

        def record_lines(lines: Sequence[PlanLine]) -> None:
            self._shown += lines
            show_lines(lines)

        def run_step(executor: Executor, step: plan_steps.Step) -> None:
            self._check_step(executor, step)

        monkeypatch.setattr("stead.apply.main_flow.show_plan", record_plan)
        monkeypatch.setattr(plan_and_result_output, "show_plan_lines", record_lines)
        monkeypatch.setattr(sending, "send_through", self._check_request)
        monkeypatch.setattr(Executor, "run_step", run_step)

    @contextmanager
    def paused(self) -> Iterator[None]:
        self._is_paused = True
        try:
            yield
        finally:
            self._is_paused = False

    def _fail(self, description: str) -> None:
        self._fleet.fail(ViolationError(Rule.ONLY_THE_PLAN, description))

    def _check_step(self, executor: Executor, step: plan_steps.Step) -> None:
        if not self._remaining or self._remaining.pop(0) is not step:
            self._fail(f"{type(step).__name__} is not the plan's next step")
        self._running = step
        try:
            self._run_step(executor, step)
        finally:
            self._running = None
        self._fleet.note("operator", f"has run {type(step).__name__}")
        if self.steps_to_live is not None:
            self.steps_to_live -= 1
            if not self.steps_to_live:
                raise CommandKilled

    def _check_request(self, client: Any, request: Request[Any], **keywords: Any) -> Any:
        reply = self._send(client, request, **keywords)
        name, step = type(request).__name__, self._running
        is_read = name in READS or (isinstance(request, PublishFleet) and request.dry_run)
        if is_read or self._is_paused:
            return reply
        if step is None or name not in WRITES.get(type(step), ()):
            self._fail(f"{name} is sent during {type(step).__name__}")
        elif any(line not in self._shown for line in step.lines):
            self._fail(f"{type(step).__name__} has a line that was not shown")
        elif isinstance(request, PublishFleet):
            if reply != request.expected_revision:
                self._check_revision(reply)
        elif not step.lines and not isinstance(step, plan_steps.PublishRevision):
            self._fail(f"{type(step).__name__} sends {name}, but has shown nothing")
        return reply

    def _check_revision(self, revision: int) -> None:
        """Require that the plan has named each service for which the ring starts a rollout."""
        if not self._shown:
            self._fail(f"revision {revision} follows an empty plan")
        named = {word for line in self._shown for word in re.split(r"[ .,]", line.subject)}
        for change in read_view(self._fleet.hosts[0].internals, FLEET_FILE).content.changes:
            for step in change.steps if change.revision == revision else ():
                if ServiceGroup.parse(step.group).service not in named:
                    self._fail(f"revision {revision} changes {step.group}, which was not shown")
