"""Run a service's hooks with its user and environment, and keep their latest results.

hook_runner.py executes the individual hook processes.
"""

from __future__ import annotations

import asyncio
from dataclasses import replace
from typing import TYPE_CHECKING

from hart.runtime.hook_timeouts import resolve_timeout_s
from hart.runtime.image_view import ImageView
from hart.runtime.view import wrap_command
from supervisor.model.lifecycle.events import Event
from supervisor.model.lifecycle.hook_failures import HookFailures
from supervisor.model.lifecycle.restart_backoff import get_restart_delay
from supervisor.model.spec.spec import Topology
from supervisor.model.template_rendering.release import hook_environment
from supervisor.model.template_rendering.templates import (
    GROUP_FOUNDER,
    GROUP_HAS_SERVED,
    GROUP_KEEPS_NOTE,
    HANDOVER_TERM,
    LEADER_TERM,
    RECOVERY_TERM,
)
from supervisor.service.part import ServicePart
from supervisor.service.run import hook_runner

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# The (success, failure) events of each hook that the state machine waits for. Success means exit
# code 0.
RESULT_EVENTS = {
    "init": (Event.INIT_OK, Event.INIT_FAILED),
    "pre-stop": (Event.PRE_STOP_ENDED, Event.PRE_STOP_ENDED),
    "drained": (Event.DRAINED, Event.NOT_DRAINED),
    "post-stop": (Event.POST_STOP_ENDED, Event.POST_STOP_ENDED),
}


class ServiceHooks(ServicePart):
    """The hooks of one service.

    `results` holds the latest result of each hook, and `outputs` holds the tail of its output.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        self.results: dict[str, str] = {}
        self.outputs: dict[str, str] = {}
        self.failures = HookFailures()

    def before_stop(self) -> None:
        self.failures.clear()

    @property
    def names(self) -> frozenset[str]:
        """The names of the hooks in the service's package."""
        prepared = self._service.run.prepared
        return prepared.templates.hooks if prepared is not None else frozenset()

    async def run(self, name: str) -> hook_runner.HookOutcome:
        """Run a rendered hook, and record its result."""
        assert self._service.run.prepared is not None
        outcome = await self.run_command(
            [str(self._service.run.prepared.service_dir / "hooks" / name)],
            name,
            self.timeout_s(name),
        )
        self.results[name] = outcome.reason
        self.outputs[name] = outcome.output
        reason = outcome.reason
        ok = outcome.ok
        # The suitability hook must print the member's priority for leader elections.
        if name == "suitability" and ok and not outcome.last_line.strip().isdecimal():
            reason = f"{reason}, and its last line is not a number: {outcome.last_line!r}"
            ok = False
        if message := self.failures.record_result(name, reason, ok=ok):
            self._service.host.journal.write(
                "hook", self._service.name, message, level=None if ok else "warning"
            )
            self._service.host.changed.notify_all()
        return outcome

    def timeout_s(self, name: str) -> float | None:
        """Return the timeout of a hook, or None if it is unlimited."""
        prepared = self._service.run.prepared
        return resolve_timeout_s(
            name,
            self._service.spec.hook_timeouts,
            prepared.hook_timeouts if prepared is not None else {},
        )

    def environment(self) -> dict[str, str]:
        """Return the environment variables for the hooks."""
        host, prepared = self._service.host, self._service.run.prepared
        assert prepared is not None
        env = {**hook_environment(prepared), **self._get_leader_env()}
        if prepared.templates.init_mentions(GROUP_HAS_SERVED):
            group = self._service.spec.service_group
            has_served = host.census.has_any_peer_served(group, host.sys.member_id)
            env[GROUP_HAS_SERVED] = "yes" if has_served else "no"
        return env

    async def run_command(
        self, argv: list[str], name: str, timeout_s: float | None
    ) -> hook_runner.HookOutcome:
        """Run a command in the same way as the service's hooks."""
        prepared = self._service.run.prepared
        assert prepared is not None
        view = prepared.view
        if isinstance(view, ImageView) and name in hook_runner.FREQUENT_HOOKS:
            view = replace(view, new_instance="")  # A probe is about the running instance.
        argv, account, env = wrap_command(view, argv, prepared.account, self.environment())
        return await hook_runner.run(
            argv,
            name=name,
            account=account,
            env=env,
            cwd=prepared.service_dir,
            log=prepared.service_dir / "logs" / f"{name}.log",
            timeout_s=timeout_s,
            redact=self._service.secrets.redact,
        )

    async def run_and_post_result(self, name: str) -> None:
        """Run a hook that the state machine waits for, and post its result as an event."""
        service = self._service
        success_event, failure_event = RESULT_EVENTS[name]
        work_number = service.current_operation.number
        try:
            if name == "init":
                name, outcome = await self._run_startup_hooks()
            else:
                outcome = await self.run(name)
        except Exception as error:  # noqa: BLE001  Other services must keep running.
            service.post_result(
                work_number, failure_event, service.error_boundary.report(f"the {name} hook", error)
            )
        else:
            service.post_result(
                work_number,
                success_event if outcome.ok else failure_event,
                f"the {name} hook {outcome.reason}",
                out_of_memory=outcome.out_of_memory,
            )

    async def _run_startup_hooks(self) -> tuple[str, hook_runner.HookOutcome]:
        """Run the init hook, followed by the release hook if it is due.

        Return the name and the outcome of the last hook that ran.
        """
        service = self._service
        name = "init"
        outcome = hook_runner.HookOutcome(code=0, reason="is not needed", seconds=0.0)
        if (adopted_outcome := await service.release_hook.finish_adopted()) is not None:
            self.results["release"] = adopted_outcome.reason
            return "release", adopted_outcome
        if not service.machine.stop_reason:
            init_outcome = await service.init_hook.run()
            if init_outcome is not None:
                outcome = init_outcome
                self.results[name] = outcome.reason
        if outcome.ok and not service.machine.stop_reason:
            release_outcome = await service.release_hook.run_if_due()
            if release_outcome is not None:
                self.results["release"] = release_outcome.reason
                return "release", release_outcome
        return name, outcome

    async def retry_post_run(self) -> None:
        """Retry the post-run hook until it succeeds, even across supervisor restarts."""
        service = self._service
        host = service.host
        failures = 0
        # While the record holds this start ID, the next supervisor resumes the retries.
        service.records.save(post_run=service.run.process.start_id)
        while not (await self.run("post-run")).ok:
            failures += 1
            await asyncio.sleep(
                get_restart_delay(host.settings.backoff, failures, host.random_source.random())
            )
        service.records.save(post_run="")

    def _get_leader_env(self) -> dict[str, str]:
        """Return the environment variables that describe this member's lease."""
        leases, spec = self._service.host.leases, self._service.spec
        token = leases.token(spec.service_group)
        env = {LEADER_TERM: str(token)} if token is not None else {}
        if spec.topology is Topology.LEADER:
            env[GROUP_FOUNDER] = "yes" if leases.is_founder(spec.service_group) else "no"
            if token is not None and leases.keeps_notes(spec.service_group):
                env[GROUP_KEEPS_NOTE] = "yes"
            if recovery_term := leases.get_recovery_term(spec.service_group):
                env[RECOVERY_TERM] = str(recovery_term)
            if handover_term := leases.get_handover_term(spec.service_group):
                env[HANDOVER_TERM] = str(handover_term)
        return env
