"""Handle the requests that read a fleet: its state for a plan, its status, and its outcome.

    GetFleet           the published file and the hosts' reports, for `stead apply` to plan with
    GetFleetStatus     the verdict, with the results of the hosts' latest checks
    CheckFleetStatus   the same, after every host has tested its services and sites
    AwaitFleet         returns once the hosts match a revision

A `FleetView` is this host's snapshot of the fleet, so it is read again after each wait. A *finding*
is one difference between the fleet and its file.
"""

from __future__ import annotations

from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services import admission
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback, ignore

# Importing these modules registers the handlers of the other requests.
from supervisor.features.fleet import (  # noqa: F401
    collation,
    depot_token,
    drift,
    group_checks,
    planning,
    publisher,
)
from supervisor.features.fleet.core.document import FORMAT
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.data import handlers  # noqa: F401 (This registers them.)
from supervisor.features.fleet.fleet_view import read_view
from supervisor.features.fleet.messages import (
    AwaitFleet,
    CheckFleet,
    CheckFleetStatus,
    FleetState,
    FleetStatus,
    GetFleet,
    GetFleetStatus,
)
from supervisor.features.fleet.verdict import status
from supervisor.features.fleet.verdict.core.problems import is_failure, is_unmet
from supervisor.features.fleet.verdict.gathering import list_data_statuses
from supervisor.features.fleet.waiting import wait_for_revision


def build_state(host: Host, say: ProgressCallback = ignore) -> FleetState:
    view = read_view(host, say)
    return FleetState(
        ring=host.ring.name,
        revision=view.document.revision,
        declaration=view.declaration,
        history=view.list_history(),
        hosts=view.settled_hosts,
        format=FORMAT,
        findings=drift.list_group_findings(view),
        open_changes=view.list_open_changes(),
        data=list_data_statuses(view),
    )


@handler()
async def get_fleet(host: Host, request: GetFleet, say: ProgressCallback) -> FleetState:
    await admission.await_ring(host, say)
    return build_state(host, say)


@handler()
async def get_status(host: Host, request: GetFleetStatus, say: ProgressCallback) -> FleetStatus:
    return await status.build_status(read_view(host, say))


@handler()
async def check_status(host: Host, request: CheckFleetStatus, say: ProgressCallback) -> FleetStatus:
    return await status.check_status(host, request, say)


@handler()
async def check_fleet(host: Host, request: CheckFleet, say: ProgressCallback) -> list[Finding]:
    reply = await status.check_status(host, CheckFleetStatus(wait_s=request.patience_s), say)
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


@handler()
async def await_fleet(host: Host, request: AwaitFleet, say: ProgressCallback) -> None:
    await wait_for_revision(host, request, say)
