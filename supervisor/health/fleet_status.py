"""Build the status that commands and pages show from the verdict.

The *verdict* says for each *requirement* of the fleet file whether it is met. A *problem* is a root
cause with its effects. The *entrances* are the domains and ports that the command then visits from
outside.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from steadlib.limits import HOST_WATCH_S
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.fleet.core.entrances import Entrances
from supervisor.fleet.core.owner_lookup import list_owners
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.fleet_view import FleetView, read_view
from supervisor.fleet.messages import CheckFleetStatus, FleetStatus
from supervisor.health.check_scheduler import Checkers
from supervisor.health.core.evidence import CheckReport
from supervisor.health.core.judgement import judge
from supervisor.health.core.problem_summaries import CHANGING, is_unmet, may_pass
from supervisor.health.core.status_table import build_table
from supervisor.health.depot_checks import DepotChecks
from supervisor.health.entrances import list_entrances
from supervisor.health.evidence_gathering import gather_evidence
from supervisor.health.symptoms.ring_symptoms import list_symptoms
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import PROXY_GROUP

RECHECK_S: Final = 1.0
# A restart, a new route or a new certificate may still be on its way to a host.
PATIENCE_S: Final = 30.0


async def build_status(
    view: FleetView, new_reports: Mapping[str, CheckReport] | None = None
) -> FleetStatus:
    """Return the status. Only one with `new_reports` has entrances, and a new test of the depot."""
    host, census, is_checked = view.host, view.host.census, new_reports is not None
    depot_check = host.parts[DepotChecks].get(view.owner)
    depot = await depot_check.examine(view, age_max_s=0 if is_checked else HOST_WATCH_S)
    evidence = gather_evidence(view, list_symptoms(host), new_reports=new_reports, depot=depot)
    verdict = judge(evidence)
    groups, other_drift = build_table(evidence, verdict)
    others = set(filter(view.concerns_group, census.groups)) - {row.group for row in groups}
    if view.owner != FLEET_FILE:
        others.discard(PROXY_GROUP)  # A project uses it without declaring it.
    if view.declaration.protection.private_network:
        others.discard(NETWORK_GROUP)  # The setup of the hosts loads the tunnel.
    return FleetStatus(
        groups=groups,
        undeclared=sorted(group for group in others if census.serving_members(group)),
        history=view.list_history(),
        drift=other_drift,
        data=list(evidence.data),
        requirements=verdict.list_rows(),
        problems=verdict.list_problems(),
        entrances=list_entrances(view, verdict) if is_checked else Entrances(),
        unverified_updates={
            group: traffic.describe()
            for group, traffic in evidence.traffic.items()
            if traffic.is_unverified
        },
    )


async def check_status(host: Host, request: CheckFleetStatus, say: ProgressCallback) -> FleetStatus:
    """Have every host check now, and repeat that while waiting may still help."""
    failing_since = began_at = clock.now()
    last_progress = ""
    while True:
        view = read_view(host, request.owner, say)
        reports = {}
        if view.owner in list_owners(host.records):
            reports = await host.parts[Checkers].get(view.owner).collect(view)
        status = await build_status(read_view(host, view.owner), reports)
        unmet = [problem for problem in status.problems if is_unmet(problem)]
        if not unmet or not all(map(may_pass, unmet)) or clock.now() - began_at >= request.wait_s:
            return status
        if all(problem.level == CHANGING for problem in unmet):
            failing_since = clock.now()
            if unmet[0].text != last_progress:
                say(last_progress := unmet[0].text)
        elif clock.now() - failing_since >= PATIENCE_S:
            return status
        await asyncio.sleep(RECHECK_S)
