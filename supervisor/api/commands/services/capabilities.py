"""Report what this host can enforce and provide, and warn about requests that are not in force."""

from __future__ import annotations

import os
from itertools import islice
from typing import Final

from msgspec.structs import replace

from hart.installed.tree import InstalledPackage
from hart.runtime.resource_limits import parse_limits
from hart.toml import loads
from steadlib.background import run_in_thread
from steadlib.linux import procfs
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.features.doctor.capabilities.messages import GetCapabilities, HostCapabilities
from supervisor.features.doctor.capabilities.probes import find_replaced_library, probe_host
from supervisor.holder.cgroup import describe_missing_limits, read_free_shared_memory
from supervisor.holder.processtree import iter_instance_pids
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.template_rendering.release import choose_account
from supervisor.service.isolation.notices import list_isolation_gaps
from supervisor.service.status import list_unenforced_settings

# The further processes of a service are nearly always workers with the same libraries.
EXAMINED_PROCESSES_MAX: Final = 8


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

    missing_limits = get_missing_limits(host)
    if missing_limits is None:
        missing_limits = {"memory": "the holder is too old; run stead sup upgrade"}
    return replace(
        await run_in_thread(probe, name="examining this host", nice=0),
        missing_limits=missing_limits,
        reserves_memory=host.settings.reserved_memory != 0,
        address=host.sys.ip,
    )


def is_running(pid: int) -> bool:
    process = procfs.read_stat(pid)
    return process is not None and not process.is_dead


def get_missing_limits(host: Host) -> dict[str, str] | None:
    return host.holder.info.missing_limits if host.holder.info is not None else None


def warn_about_unenforced_settings(
    host: Host, spec: ServiceSpec, package: InstalledPackage | None, say: ProgressCallback
) -> None:
    """Warn about the settings that a loaded service runs without, or will start without."""
    limits = dict(spec.limits)
    if package is not None and package.metadata.service:
        subject = f"service.toml of {package.ident}"
        table = loads(package.metadata.service, thing=subject).get("limits", {})
        limits = parse_limits(table, subject=subject) | limits
    warnings = describe_missing_limits(limits, get_missing_limits(host) or {})
    if package is not None and spec.isolate:
        account = choose_account(host.root, spec, package, can_switch=host.can_switch_user)
        warnings += map(str, list_isolation_gaps(account, package.metadata.svc_user))
    warnings += map(str, host.firewall.list_notices(spec))
    if (service := host.services.get(spec.name)) is not None:
        warnings += list_unenforced_settings(service)
    for warning in dict.fromkeys(warnings):
        say(progress.warning(f"{spec.name}: {warning}"))
