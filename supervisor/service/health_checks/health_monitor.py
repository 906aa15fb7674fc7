"""Run the periodic tasks that accompany a running service process.

These are the readiness probe, the health check, the post-run hook and load balancer registration. A
probe never overlaps with itself. Its template is rendered for every run, so the probe picks up a
changed port. lifecycle/probes.py interprets the results.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Coroutine
from contextlib import suppress
from functools import lru_cache
from typing import TYPE_CHECKING

from msgspec.structs import replace

from hart.runtime.probes import PROBES
from hart.template.engine import compile_template
from steadlib.errors import SteadError
from steadlib.limits import PROBE_INTERVAL_MIN_S
from supervisor.base import clock
from supervisor.gossip.discovery.names import normalize_ip
from supervisor.model.groups.exposed_ports import describe_closed_ports
from supervisor.model.lifecycle.events import Check, Event, ServiceEvent, ServiceState
from supervisor.model.lifecycle.health_counter import PASSING_RESULTS
from supervisor.model.lifecycle.port_owner import Owner, seconds_until_trusted
from supervisor.model.lifecycle.probes import (
    ServiceProbe,
    get_check_delay,
    get_first_check_delay,
    interpret_hook_exit,
    limit_delay_for_trial,
)
from supervisor.model.template_rendering.core.context import reads_peers
from supervisor.model.template_rendering.release import (
    build_web_table,
    configure_newest,
    list_exposed_ports,
)
from supervisor.model.template_rendering.rendering import build_context, refresh_context
from supervisor.model.template_rendering.secret_values import SecretsUnreadError
from supervisor.service.health_checks import probe
from supervisor.service.health_checks.probe import ProbeResult
from supervisor.service.part import ServicePart
from supervisor.service.run.port_owner_lookup import ANY_HOST, PortOwnerLookup, is_open
from supervisor.service.run.reuseport_filter import PROBE_SOURCE_ADDRESS

if TYPE_CHECKING:
    from supervisor.service.instance import Service

Work = Callable[[], Coroutine[None, None, None]]
# Compiling a template took as long as an HTTP probe. The cache is large enough for two templates
# per service.
_compile_cached = lru_cache(maxsize=512)(compile_template)


class ServiceMonitor(ServicePart):
    """The periodic tasks of one service, each started at most once until the service stops."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._tasks: dict[str, asyncio.Task[None]] = {}
        self._check_requested = asyncio.Event()
        self._port_owner = PortOwnerLookup()
        # The start ID of the process that opened its port while the old instance was serving.
        self._listening_start_id = ""
        self._warning = ""

    @property
    def warning(self) -> str:
        """The result of the last health check, if it has passed with a warning."""
        return self._warning

    def start_readiness_probe(self) -> None:
        self._start_task("readiness probe", self._poll_readiness)

    def start_health_check(self) -> None:
        """Start the periodic health check."""
        self._start_task("health check", self._poll_health)

    def start_post_run(self, work: Work) -> None:
        self._start_task("post-run hook", work)

    def start_registration(self, balancer: str, work: Work) -> None:
        """Start the task that maintains the registration with a load balancer."""
        self._start_task(f"load balancer {balancer}", work)

    def cancel_registration(self, balancer: str) -> None:
        if (task := self._tasks.pop(f"load balancer {balancer}", None)) is not None:
            task.cancel()

    def check_health_now(self) -> None:
        """Trigger an immediate health check, for example after a reconfiguration."""
        self._check_requested.set()

    def before_stop(self) -> None:
        for task in self._tasks.values():
            task.cancel()
        self._tasks.clear()
        self._warning = ""

    def list_probe_addresses(self) -> list[tuple[str, int]]:
        """Return the local (host, port) addresses at which the probes expect the service."""
        prepared = self._service.run.prepared
        if prepared is None:
            return []
        addresses: list[tuple[str, int]] = []
        for service_probe in (prepared.probes.ready, prepared.probes.health):
            if service_probe is not None and service_probe.checks_exposed_ports:
                addresses += [(ANY_HOST, port) for port in self._list_exposed_ports()]
            if service_probe is None or service_probe.kind is None:
                continue
            parse_address = PROBES[service_probe.kind].address
            if parse_address is None:
                continue
            with suppress(SteadError):
                address = parse_address(self._render_target(service_probe))
                addresses.append((normalize_ip(address.host) or probe.LOCALHOST[0], address.port))
        return list(dict.fromkeys(addresses))

    def _start_task(self, name: str, work: Work) -> None:
        running = self._tasks.get(name)
        if running is None or running.done():
            self._tasks[name] = self._service.error_boundary.spawn(work, name)

    async def _poll_readiness(self) -> None:
        """Probe until the service is ready, and then send READY_OK."""
        ready_probe = self._get_probe("ready")
        service = self._service
        while True:
            result = await self.run_probe_once(ready_probe)
            pause_s = ready_probe.interval_s
            reason = result.reason
            machine = service.machine
            if result.check in PASSING_RESULTS:
                # If it is unknown which process responded, the success counts only after the
                # service's process has been up for a while.
                remaining_s = seconds_until_trusted(
                    result.owner,
                    up_s=machine.get_uptime_s(clock.now()),
                    settle_s=machine.plan.settle_s,
                )
                if not remaining_s and service.run.process.is_alive:
                    service.send(Event.READY_OK, f"readiness probe passed: {reason}")
                    return
                pause_s = remaining_s
                reason += f"; waiting until the process has been up for {machine.plan.settle_s:g} s"
            service.run.set_not_ready_reason(reason)
            await asyncio.sleep(max(pause_s, PROBE_INTERVAL_MIN_S))

    async def _poll_health(self) -> None:
        """Run the health check until cancelled, and post each result as an event."""
        health_probe = self._get_probe("health")
        is_jittered = False
        while True:
            self._check_requested.clear()
            result = await self.run_probe_once(health_probe)
            check, machine = result.check, self._service.machine
            self._warning = result.reason if check is Check.WARNING else ""
            # The start is over once a check passes after the minimum uptime.
            starting = machine.state is ServiceState.STARTING and not (
                check in PASSING_RESULTS and machine.has_min_uptime(clock.now())
            )
            if starting and check not in PASSING_RESULTS and not machine.plan.ready_probe:
                self._service.run.set_not_ready_reason(result.reason)
            self._service.post(ServiceEvent(event=Event.HEALTH, reason=result.reason, check=check))
            pause_s = get_check_delay(health_probe, check, starting=starting)
            if check in PASSING_RESULTS and not starting and not is_jittered:
                # Randomize one delay, so that services do not all run their checks at once.
                pause_s = get_first_check_delay(
                    health_probe, self._service.host.random_source.random()
                )
                is_jittered = True
            if self._service.rollout_check_period_s is not None:
                pause_s = limit_delay_for_trial(pause_s, self._service.rollout_check_period_s)
            try:
                async with asyncio.timeout(pause_s):
                    await self._check_requested.wait()
            except TimeoutError:
                continue

    def _get_probe(self, purpose: str) -> ServiceProbe:
        assert self._service.run.prepared is not None
        probes = self._service.run.prepared.probes
        service_probe = probes.ready if purpose == "ready" else probes.health
        assert service_probe is not None
        return service_probe

    async def run_probe_once(self, service_probe: ServiceProbe) -> ProbeResult:
        """Run a probe once and return its result.

        The result is UNKNOWN if the probe cannot run. A response from another process does not
        count as a success. The reason is redacted, because it can contain an address from the
        configuration.
        """
        result = await self._execute_probe(service_probe)
        has_old_instance = self._service.overlap.serving_old_run is not None
        self._service.run.note_probe(
            old_instance_responded=result.owner is Owner.OTHER and has_old_instance
        )
        if self._service.run.old_instance_responded:
            await self._service.overlap.stop_old_if_address_has_changed()
        return replace(result, reason=self._service.secrets.redact(result.reason))

    async def _execute_probe(self, service_probe: ServiceProbe) -> ProbeResult:
        if service_probe.checks_exposed_ports:
            return await self._probe_exposed_ports()
        if service_probe.kind is None:  # The probe is a hook, and `target` is its name.
            outcome = await self._service.hooks.run(service_probe.target)
            check = interpret_hook_exit(outcome.code)
            if service_probe.target == "ready" and check is not Check.OK:
                check = Check.CRITICAL
            return ProbeResult(check, f"the {service_probe.target} hook {outcome.reason}")
        try:
            kind = service_probe.kind
            try:
                target = self._render_target(service_probe)
            except SecretsUnreadError as error:  # The process has just been adopted.
                await self._service.host.secrets.read(error.missing)
                target = self._render_target(service_probe)
            run_command = self._service.hooks.run_command
            source = self._source_address

            async def probe_once() -> ProbeResult:
                raw_result = await probe.run_probe(
                    kind,
                    target,
                    service_probe.timeout_s,
                    run_command,
                    source=source,
                    domain=self._domain,
                )
                return await self._check_port_owner(raw_result)

            result = await probe_once()
            start_id = self._service.run.process.start_id
            if source and result.owner is Owner.SERVICE and self._listening_start_id != start_id:
                # Probe again, because the old instance may have responded just before the new one
                # started listening.
                self._listening_start_id = start_id
                result = await probe_once()
            return result  # noqa: TRY300
        except SteadError as error:
            return ProbeResult(Check.UNKNOWN, str(error))

    def _list_exposed_ports(self) -> list[int]:
        """Return the ports that the process should have opened with its own configuration."""
        run = self._service.run
        assert run.prepared is not None
        return list_exposed_ports(run.prepared, run.applied_cfg or run.cfg or {})

    async def _probe_exposed_ports(self) -> ProbeResult:
        """Check that the service's own processes listen on its exposed ports."""
        prepared, records = self._service.run.prepared, self._service.records
        assert prepared is not None
        results = {port: await self._probe_port(port) for port in self._list_exposed_ports()}
        problems = {
            port: "" if result.check is Check.OK else result.reason
            for port, result in results.items()
        }
        reason = describe_closed_ports(
            problems, needs_all=prepared.package.metadata.strict_templates
        )
        is_exempt = records.current.unchecked_release == prepared.package.ident.release
        if reason and is_exempt:
            return ProbeResult(Check.OK, f"this release predates the check of its ports: {reason}")
        if reason:
            is_taken = any(result.owner is Owner.OTHER for result in results.values())
            owner = Owner.OTHER if is_taken else Owner.UNKNOWN
            return ProbeResult(Check.CRITICAL, reason, owner=owner)
        if is_exempt and results:
            records.save(unchecked_release="")
        return ProbeResult(Check.OK, "the service listens on its exposed ports")

    async def _probe_port(self, port: int) -> ProbeResult:
        if not await asyncio.to_thread(is_open, port):
            return ProbeResult(Check.CRITICAL, f"nothing listens on the exposed port {port}")
        result = ProbeResult(Check.OK, f"port {port} is open", (ANY_HOST, port))
        return await self._check_port_owner(result)

    @property
    def _source_address(self) -> str:
        """The source address for probes while the old instance is serving on the same port."""
        return PROBE_SOURCE_ADDRESS if self._service.overlap.serving_old_run is not None else ""

    @property
    def _domain(self) -> str:
        """The first non-wildcard domain that the reverse proxy routes to the service."""
        service = self._service
        if service.run.prepared is None or service.run.cfg is None:
            return ""
        table = build_web_table(service.spec, service.run.prepared, service.run.cfg)
        if table is None:
            return ""
        return next((domain for domain in table.domains if "*" not in domain), "")

    async def _check_port_owner(self, result: ProbeResult) -> ProbeResult:
        """Check which process owns the port that responded, and adjust the probe result."""
        service, process = self._service, self._service.run.process
        if result.server is None:
            return result
        if process.pid is None:
            return ProbeResult(Check.UNKNOWN, "the process has exited")
        old_run = service.overlap.serving_old_run
        # A process of another service, or of this one's old instance, may own the port.
        runs = [other.run for other in service.host.services.values()]
        if old_run is not None:
            runs.insert(0, old_run)
        main_pids = (run.process.pid for run in runs if run.process.pid is not None)
        has_min_uptime_passed = service.machine.has_min_uptime(clock.now())
        ownership = await self._port_owner.look_up(
            result.server,
            process.pid,
            process.start_id,
            service_pids=main_pids,
            has_min_uptime=has_min_uptime_passed,
        )
        _, port = result.server
        if ownership.owner is Owner.OTHER and old_run is not None:
            return ProbeResult(
                Check.CRITICAL,
                f"the new instance is not listening on port {port} yet",
                result.server,
                ownership.owner,
            )
        if ownership.owner is Owner.OTHER:
            service.port_conflict.record_port(port)
            return ProbeResult(Check.CRITICAL, ownership.reason, result.server, ownership.owner)
        return replace(result, owner=ownership.owner)

    def _render_target(self, service_probe: ServiceProbe) -> str:
        """Render the probe's template, which yields its URL, address or command."""
        service = self._service
        prepared, rendering = service.run.prepared, service.run.rendering
        assert prepared is not None
        strict = prepared.package.metadata.strict_templates
        is_command = service_probe.kind is not None and PROBES[service_probe.kind].is_command
        template = _compile_cached(
            service_probe.target,
            name=f"service.toml of {prepared.package.ident}",
            strict=strict,
            hook=is_command,
        )
        if rendering is not None and reads_peers(template):
            context = refresh_context(
                service.host, service.spec, prepared, rendering, service.host.census
            )
        elif rendering is not None:
            context = rendering.context
        else:
            # The process was adopted while a bind had no members, so nothing is rendered. The probe
            # needs only the service's own configuration.
            cfg = service.run.cfg
            if not cfg:
                accepted = configure_newest(
                    service.host, service.spec, prepared, service.host.group_configs
                )
                cfg, _ = accepted.result
            secrets = service.secrets.get_values(starting=False)
            context = build_context(
                service.host,
                service.spec,
                prepared,
                cfg,
                census=service.host.census,
                binds=service.run.bound_members,
                secrets=secrets,
            )
        return template.render(context)
