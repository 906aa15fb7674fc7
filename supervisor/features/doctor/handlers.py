"""Handle `stead --on HOST doctor`, and report what this host can enforce and provide."""

from __future__ import annotations

import os
from itertools import islice
from typing import Final

from msgspec.structs import replace

from steadlib.background import run_in_thread
from steadlib.linux import procfs
from supervisor.api.commands.handlers import handler
from supervisor.api.commands.services.capabilities import get_missing_limits
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.finding import HostFinding
from supervisor.features.doctor.capabilities.messages import GetCapabilities, HostCapabilities
from supervisor.features.doctor.capabilities.probes import find_replaced_library, probe_host
from supervisor.features.doctor.doctor_probes import collect_facts
from supervisor.features.doctor.messages import ExamineHost
from supervisor.features.doctor.rules import run_checks
from supervisor.holder.cgroup import read_free_shared_memory
from supervisor.holder.processtree import iter_instance_pids

# The further processes of a service are nearly always workers with the same libraries.
EXAMINED_PROCESSES_MAX: Final = 8


@handler()
async def doctor(host: Host, request: ExamineHost, _: ProgressCallback) -> list[HostFinding]:
    facts = await run_in_thread(
        lambda: collect_facts(host.root, host.environ), name="examining this host", nice=0
    )
    return list(run_checks(facts))


@handler()
async def capabilities(
    host: Host, request: GetCapabilities, _: ProgressCallback
) -> HostCapabilities:
    processes = [
        (name, part.run.process.pid, part.run.process.start_id)
        for name, service in host.services.items()
        for part in (service, *service.processes.values())
        if part.run.process.pid is not None
    ]
    proxies = {
        name
        for name, service in host.services.items()
        if service.run.prepared is not None and service.run.prepared.receives_routes
    }

    own_pids = [os.getpid(), *([host.holder.info.pid] if host.holder.info is not None else [])]

    def probe() -> HostCapabilities:
        result = probe_host()
        if find_replaced_library(own_pids):  # Restarting the services does not replace these.
            result = replace(result, is_reboot_due=True)
        for name, pid, start_id in processes:
            pids = islice(iter_instance_pids(pid, start_id), EXAMINED_PROCESSES_MAX)
            if library := find_replaced_library(pids):
                result.replaced_libraries[name] = library
            # The order of the checks excludes a process that has just exited.
            if name not in proxies and read_free_shared_memory(pid) is None and is_running(pid):
                result.services_outside_reserve.append(name)
        return result

    return replace(
        await run_in_thread(probe, name="examining this host", nice=0),
        missing_limits=get_missing_limits(host),
        reserves_memory=host.settings.reserved_memory != 0,
        address=host.sys.ip,
        depot_url=host.depots.configured_url or "",
        depot_authority=host.depots.declared_authority,
    )


def is_running(pid: int) -> bool:
    process = procfs.read_stat(pid)
    return process is not None and not process.is_dead
