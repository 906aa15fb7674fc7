"""Handle the requests for a fleet's verdict.

GetFleetStatus uses the results of the hosts' latest checks. CheckFleetStatus first has every host
test its services and sites.

The *verdict* says for each *requirement* of the fleet file whether it is met. CheckFleet is the
same check for the command of Stead 0.5.0, which expects a list of findings.
"""

from __future__ import annotations

from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.fleet.fleet_view import read_view
from supervisor.fleet.messages import (
    CheckFleet,
    CheckFleetStatus,
    FleetStatus,
    GetFleetStatus,
)
from supervisor.health import fleet_status
from supervisor.health.core.problem_summaries import is_failure, is_unmet


@handler()
async def get_status(host: Host, request: GetFleetStatus, say: ProgressCallback) -> FleetStatus:
    return await fleet_status.build_status(read_view(host, request.owner, say))


@handler()
async def check_status(host: Host, request: CheckFleetStatus, say: ProgressCallback) -> FleetStatus:
    return await fleet_status.check_status(host, request, say)


@handler()
async def check_fleet(host: Host, request: CheckFleet, say: ProgressCallback) -> list[Finding]:
    reply = await fleet_status.check_status(host, CheckFleetStatus(wait_s=request.patience_s), say)
    return [
        Finding(
            Kind.FAILED if is_failure(item) else Kind.BLOCKED,
            item.text,
            "the fleet",
            item.next_step,
        )
        for item in reply.problems
        if is_unmet(item)
    ]
