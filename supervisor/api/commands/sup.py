"""Handle `stead sup status`, `sup term`, `down` and `host reboot`.

The holder's *containment* is the way in which it tracks a service's processes, such as cgroups or
sessions.
"""

from __future__ import annotations

import asyncio
import os
from typing import Final

from steadlib.about import build
from steadlib.errors import ConflictError, ErrorCode, UnavailableError
from steadlib.limits import STOP_ALL_TIMEOUT_S
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.cluster.departure.driver import Departure
from supervisor.cluster.departure.rules import Absence
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.messages.supervisor import (
    BeginShutdown,
    GetSupervisorStatus,
    ReserveTurns,
    SupervisorStatus,
    Terminate,
    Terminated,
)
from supervisor.service.manager import are_down, refuse_while_stopping, stop_for_shutdown
from supervisor.service.turn import POLL_S

# The other hosts take a moment to acknowledge any turn, which is not worth a message.
QUIET_WAIT_S: Final = 5.0
# After this time, a shutdown that has begun no longer waits for its command.
ABANDONED_SHUTDOWN_S: Final = 300.0


@handler()
async def sup_status(
    host: Host, request: GetSupervisorStatus, _: ProgressCallback
) -> SupervisorStatus:
    info = await host.holder.hello()
    return SupervisorStatus(
        root=str(host.root.path),
        version=host.sys.version,
        build=build(),
        member_id=host.sys.member_id,
        pid=os.getpid(),
        holder_pid=info.pid,
        holder_version=info.stead_version,
        containment=info.containment,
        uses_cgroups=info.cgroups,
        supports_isolation=True,
        user="switches users" if host.can_switch_user else "runs everything as its own user",
        services=len(host.services),
        ready=sum(
            service.machine.state is ServiceState.READY for service in host.services.values()
        ),
        shutdown_reason=host.shutdown_reason or None,
        termination_risk_reason=host.lifecycle.risk_reason or None,
        journal=str(host.journal.path),
        errors=[f"{name}: {text}" for name, text in sorted(host.spec_errors.items())],
        aws_calls=dict(sorted(host.clouds.api_call_counts.items())),
    )


@handler()
async def term(host: Host, request: Terminate, say: ProgressCallback) -> Terminated:
    """Stop all services, then the supervisor and its holder."""
    say("stopping all services")
    host.stop_requests.put_nowait("stead sup term")
    await host.changed.wait_until(lambda: are_down(host.services.values()), request.wait_s)
    if request.wait_s and not are_down(host.services.values()):
        raise UnavailableError(
            "services",
            f"have not all stopped after {request.wait_s:g} s; the shutdown continues",
            next="stead svc status",
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
        )
    return Terminated(sorted(host.services))


@handler()
async def begin_shutdown(host: Host, request: BeginShutdown, _: ProgressCallback) -> None:
    if request.dry_run:
        return
    reason = "stead down"

    async def complete_later() -> None:
        await asyncio.sleep(ABANDONED_SHUTDOWN_S)
        host.stop_requests.put_nowait(reason)

    if not host.shutdown_reason:
        host.tasks.create_task(complete_later(), name="shutdown")
    await stop_for_shutdown(host, request.services, reason, within_s=STOP_ALL_TIMEOUT_S)


@handler()
async def reserve_turns(host: Host, request: ReserveTurns, say: ProgressCallback) -> None:
    """Wait until the host may reboot, or raise ConflictError and give the turns back."""
    departure = Departure(host.leases, Absence.REBOOT)
    try:
        await _await_departure(host, departure, request.wait_s, say)
    except ConflictError, asyncio.CancelledError:  # The client may have gone.
        departure.cancel()
        raise


async def _await_departure(
    host: Host, departure: Departure, wait_s: float, say: ProgressCallback
) -> None:
    began_at, reported = clock.now(), None
    while True:
        refuse_while_stopping(host)
        if (obstacle := departure.advance()) is None:
            return
        if clock.now() >= began_at + wait_s:
            name = obstacle.group.service
            raise ConflictError("the reboot", f"is blocked by {obstacle}", next=f"stead why {name}")
        if obstacle != reported and clock.now() >= began_at + QUIET_WAIT_S:
            reported = obstacle
            say(str(obstacle))
        await asyncio.sleep(POLL_S)
