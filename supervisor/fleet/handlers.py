"""Handle the requests that read a fleet: its state for a plan, and its outcome.

    GetFleet           the published file and the hosts' reports, for `stead apply` to plan with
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
from supervisor.fleet import (
    depot_token,  # noqa: F401
    drift,
    former_projects,  # noqa: F401
    group_validation,  # noqa: F401
    postgresql_collation,  # noqa: F401
    project_edits,  # noqa: F401
    publisher,
    recorded_projects,  # noqa: F401
    restore_handlers,  # noqa: F401 (This registers them.)
    ring_inspection,  # noqa: F401
)
from supervisor.fleet.apply_wait import wait_for_revision
from supervisor.fleet.claim_reading import list_claims
from supervisor.fleet.core.document import FORMAT
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.unfinished_restore import read_unfinished_restore
from supervisor.fleet.data import handlers  # noqa: F401 (This registers them.)
from supervisor.fleet.data.keeper import DataKeeper
from supervisor.fleet.data.written_stores import read_published_stores
from supervisor.fleet.fleet_view import read_view
from supervisor.fleet.messages import (
    AwaitFleet,
    FleetState,
    GetFleet,
)
from supervisor.fleet.project_proxy import is_proxy_changing


def build_state(host: Host, owner: str, say: ProgressCallback = ignore) -> FleetState:
    view = read_view(host, owner, say)
    has_projects = owner != FLEET_FILE or bool(view.other_declarations)
    return FleetState(
        ring=host.ring.name,
        revision=view.document.revision,
        declaration=view.declaration,
        history=view.list_history(),
        hosts=view.settled_hosts,
        format=FORMAT,
        findings=drift.list_group_findings(view),
        open_changes=view.list_open_changes(),
        data=host.parts[DataKeeper].list_statuses(owner),
        written_stores=read_published_stores(host),
        has_outdated_permits=publisher.has_outdated_permits(view),
        other_declarations=view.other_declarations,
        claims=list_claims(host) if has_projects else [],
        is_proxy_changing=owner != FLEET_FILE and is_proxy_changing(host),
        unfinished_restore=read_unfinished_restore(host.records, owner),
    )


@handler()
async def get_fleet(host: Host, request: GetFleet, say: ProgressCallback) -> FleetState:
    await admission.await_ring(host, say)
    return build_state(host, request.owner, say)


@handler()
async def await_fleet(host: Host, request: AwaitFleet, say: ProgressCallback) -> None:
    await wait_for_revision(host, request, say)
