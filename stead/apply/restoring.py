"""Send the requests of a planned restore. The hosts finish it once the last one has begun."""

from __future__ import annotations

import secrets
from typing import Final

from msgspec.structs import asdict, replace

from stead.apply.ring import Ring
from stead.hosts import running_jobs
from stead.plan.restore_plan import RestorePlan, describe_result, format_undo_command
from steadlib.cli.console import say, warn
from steadlib.errors import ErrorCode, SteadError, UnavailableError
from supervisor.fleet.data.messages import RestoreTogether, StageRestore
from supervisor.fleet.messages import PublishFleet
from supervisor.model.backups.tasks import RestorePoint

RESTORE_WAIT_S: Final = 3600.0  # The standbys of a large database must copy it.


def run_restore(
    ring: Ring, plan: RestorePlan, publication: PublishFleet | None = None
) -> dict[str, RestorePoint]:
    """Restore all parts, and return the data that each service has got."""
    try:
        points = _send_requests(ring, plan, publication)
    except SteadError as error:
        _add_advice(error, plan.lead.request.service)
        raise
    for part in (plan.lead, *plan.followers):
        point = points[part.request.service]
        for note in point.notes:
            warn(note)
        say(describe_result(part, point))
    if command := format_undo_command(points):
        if plan.former_revision:
            command = f"stead rollback {plan.former_revision}, and then {command}"
        lasting = ", ".join(name for name, point in points.items() if not point.undo_id)
        exception = f", except for {lasting}" if lasting else ""
        say(f"to undo this restore{exception}: {command}")
    return points


def _send_requests(
    ring: Ring, plan: RestorePlan, publication: PublishFleet | None
) -> dict[str, RestorePoint]:
    lead, restore_id, points = plan.lead, secrets.token_hex(8), {}
    for part in plan.followers:
        staging = StageRestore(
            **asdict(part.request),
            restore_id=restore_id,
            lead=lead.request.service,
            lead_host=lead.host,
        )
        points[part.request.service] = ring.send_to(part.host, staging)
    request = replace(lead.request, wait_s=RESTORE_WAIT_S)
    if plan.followers or publication is not None:
        followers = {part.request.service: part.host for part in plan.followers}
        request = RestoreTogether(
            **asdict(request), restore_id=restore_id, followers=followers, publication=publication
        )
    return {request.service: ring.send_to(lead.host, request), **points}


def _add_advice(error: SteadError, name: str) -> None:
    if error.error_code == ErrorCode.UNKNOWN_COMMAND:
        error.next = "run stead apply, which upgrades the hosts, or restore one service at a time"
    elif isinstance(error, UnavailableError):
        advice = f"unless stead why {name} shows a restore, repeat it or choose another backup"
        if error.error_code == ErrorCode.WORK_UNFINISHED:
            advice = f"or {running_jobs.advise()}"
        error.next = f"{error.next}; {advice}" if error.next else advice
