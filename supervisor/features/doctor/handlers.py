"""Handle `stead --on HOST doctor`."""

from __future__ import annotations

from steadlib.background import run_in_thread
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.finding import HostFinding
from supervisor.features.doctor.doctor_probes import collect_facts
from supervisor.features.doctor.messages import ExamineHost
from supervisor.features.doctor.rules import run_checks


@handler()
async def doctor(host: Host, request: ExamineHost, _: ProgressCallback) -> list[HostFinding]:
    facts = await run_in_thread(
        lambda: collect_facts(host.root, host.environ), name="examining this host", nice=0
    )
    return list(run_checks(facts))
