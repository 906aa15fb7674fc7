"""Describe local and remote services for the rules in core/eligibility.py."""

from __future__ import annotations

import os
from pathlib import Path
from typing import Final

from steadlib.limits import CRASH_LOOP_FAILURES, MIB
from supervisor.cluster.lease.core.eligibility import LeaderCandidate
from supervisor.model.groups.census import GroupMember
from supervisor.model.lifecycle.events import ServiceHealth, ServiceState
from supervisor.model.spec.spec import Topology
from supervisor.service.instance import Service

# A disk that is full for a server keeps some space, because the server deletes what it has failed
# to write. This is twice the size of PostgreSQL's log segments.
FREE_MIN: Final = 32 * MIB


def build_remote_candidate(member: GroupMember, *, is_job: bool) -> LeaderCandidate:
    """Build the candidate for another host's service.

    An unrecognized state from a newer version is treated as down.
    """
    state = ServiceState(member.state) if member.state in set(ServiceState) else ServiceState.DOWN
    health = (
        ServiceHealth(member.health)
        if member.health in set(ServiceHealth)
        else ServiceHealth.UNKNOWN
    )
    return LeaderCandidate(state=state, health=health, is_job=is_job)


def build_local_candidate(service: Service | None) -> LeaderCandidate | None:
    if service is None:
        return None
    should_run = (
        service.spec.should_run and not service.is_unloading and not service.host.shutdown_reason
    )
    is_declared = service.host.rollout_driver.is_fleet_group(service.spec.service_group)
    machine = service.machine
    is_in_crash_loop = machine.consecutive_failures >= CRASH_LOOP_FAILURES and machine.is_failing
    # A share may hang, and is equally full for all members.
    is_shared = service.host.data_guard.is_shared(service.name)
    data_dir = service.host.root.service(service.name) / "data"
    return LeaderCandidate(
        state=service.machine.state,
        should_run=should_run,
        health=service.machine.health,
        is_job=service.job is not None,
        holds_lease=service.handover.is_leader,
        is_standalone=is_declared and service.spec.topology is not Topology.LEADER,
        keeps_failing=service.job is None and is_in_crash_loop,
        has_full_disk=not is_shared and is_disk_full(data_dir),
    )


def is_disk_full(directory: Path) -> bool:
    try:
        status = os.statvfs(directory)
    except OSError:
        return False  # The service has yet to create it.
    has_no_space = bool(status.f_blocks) and status.f_bavail * status.f_frsize < FREE_MIN
    has_no_inodes = bool(status.f_files) and not status.f_favail
    return has_no_space or has_no_inodes or bool(status.f_flag & os.ST_RDONLY)
