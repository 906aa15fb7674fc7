"""Check that a service's next rollout could read its *guards*: the alarms and the error counter.

A rollout waits for ever for a missing alarm, and does without a counter that it cannot read. A
check that has passed is repeated only for a command.
"""

from __future__ import annotations

import asyncio
from math import inf

from steadlib.errors import SteadError
from supervisor.api.host import Host
from supervisor.cluster.rollout.alarm_reader import fetch_alarms
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.health.site_checks import PROBE_TIMEOUT_S
from supervisor.health.success_cache import Successes
from supervisor.model.spec.error_counter import ErrorCounter
from supervisor.service.instance import Service


async def check_guards(host: Host, service: Service, successes: Successes) -> list[Finding]:
    policy = service.spec.policy
    key = (service.name, policy.alarms, policy.error_counter)
    if successes.is_recent(key, inf):
        return []
    try:
        async with asyncio.timeout(PROBE_TIMEOUT_S):
            results = await asyncio.gather(_check_alarms(host, service), _check_counter(service))
    except TimeoutError:
        text = "its alarms or its error counter do not respond"
        return [Finding(Kind.UNREACHABLE, text, "", "stead fleet status --check")]
    findings = [finding for finding in results if finding is not None]
    if not findings:
        successes.record(key)
    return findings


async def _check_alarms(host: Host, service: Service) -> Finding | None:
    """Read the alarms on one member of the group, because the API limits its requests."""
    names, own_id = service.spec.policy.alarms, host.sys.member_id
    members = host.census.serving_members(service.spec.service_group)
    if not names or any(member.sys.member_id < own_id for member in members):
        return None
    advice = f"correct update.alarms in [service.{service.name}]"
    try:
        alarms = await fetch_alarms(host.clouds, names)
    except (SteadError, OSError) as error:
        text = f"its alarms cannot be read: {error}"
        return Finding(Kind.UNREACHABLE, text, "", f"let the host read them, or {advice}")
    if missing := [name for name in names if name not in alarms]:
        text = f"its alarm {missing[0]} does not exist, so no rollout can begin"
        return Finding(Kind.FAILED, text, "", f"create the alarm, or {advice}")
    return None


async def _check_counter(service: Service) -> Finding | None:
    if not service.spec.policy.error_counter or service.spec.is_job:
        return None
    from supervisor.cluster.rollout import traffic_probes  # This loads aiohttp.

    counter = ErrorCounter.parse(service.spec.policy.error_counter, "error counter")
    if await traffic_probes.scrape(counter) is not None:
        return None
    text = f"it has no Prometheus metrics at port {counter.port}{counter.path} for error_counter"
    return Finding(Kind.FAILED, text, "", f"correct error_counter in [service.{service.name}]")
