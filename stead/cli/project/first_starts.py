"""Watch the application through its health-check period wherever no rollout has proved it.

A rollout watches the hosts that it updates. A first start only has to become ready, which an
application may do just before one of its processes crashes.
"""

from __future__ import annotations

from stead.apply.revision_wait import explain_failure
from stead.apply.ring import Ring
from stead.files.project_file import Project
from stead.hosts.host import map_concurrently
from stead.plan.ring_state import RingState
from stead.targets.ssh.connections import Connections
from steadlib.limits import FLEET_WAIT_S
from supervisor.model.lifecycle.events import TRIAL_S
from supervisor.model.messages.service import AwaitOutcome


def watch_first_starts(
    project: Project, connections: Connections, ring: Ring, earlier: RingState
) -> None:
    """Raise ServiceError if a process fails that has not run well in the `earlier` state."""
    served = earlier.get_group(project.group).serving

    def watch(entry: str) -> None:
        host = connections.open_member(entry)
        host.refresh_services()
        if (row := host.services.get(project.service)) is None:
            return
        workers = [process for process in row.processes or () if not process.schedule]
        has_failed = row.failures or any(process.failures for process in workers)
        if host.member_id in served and not has_failed:
            return
        # No visit shows whether a worker works.
        period_s = max(project.health_check_period_s, TRIAL_S if workers else 0)
        request = AwaitOutcome(services=[project.service], period_s=period_s, wait_s=FLEET_WAIT_S)
        host.send(request, told=host.say)

    with explain_failure(ring, earlier.facts.now):
        map_concurrently(connections.usable, watch)
