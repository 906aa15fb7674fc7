"""Handle `stead verify`.

The command either repairs *drift*, meaning files that have changed since they were installed or
rendered, or runs the checks that packages provide.
"""

from __future__ import annotations

from typing import Final

from steadlib.errors import NotFoundError
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.base.control.names import parse_service_name
from supervisor.features.doctor.package_checks import check_service
from supervisor.features.drift.drift_repair import DriftRepair
from supervisor.features.drift.messages import CheckReport, CheckRow, DriftReport, RunChecks, Verify
from supervisor.service.instance import Service

FINDINGS_MAX: Final = 1000  # The maximum number of findings in one response.


@handler()
async def verify(host: Host, request: Verify, say: ProgressCallback) -> DriftReport:
    """Find and repair drift in one or all services. With `report_only`, do not repair."""
    services = select_services(host, request.name)
    say(f"verifying {len(services)} services and their packages")
    findings = await host.parts[DriftRepair].check_services(
        services, repair=not request.report_only, is_manual=True
    )
    return DriftReport(
        services=[service.name for service in services],
        findings=[finding.to_row() for finding in findings[:FINDINGS_MAX]],
    )


@handler(quotes_services=True)
async def verify_checks(host: Host, request: RunChecks, say: ProgressCallback) -> CheckReport:
    """Run the checks of one or all services for `stead verify --checks`.

    Any check files in `request.texts` are used instead of those in the packages.
    """
    services = select_services(host, request.name)
    rows = []
    for service in services:
        say(f"checking {service.name}")
        rows += [
            CheckRow(
                service=service.name,
                check=result.check,
                outcome=result.outcome,
                expected=result.expected,
                found=result.found,
                seconds=round(result.seconds, 3),
            )
            for result in await check_service(service, request.texts)
        ]
    return CheckReport(services=[service.name for service in services], checks=rows)


def select_services(host: Host, text: str | None) -> list[Service]:
    if text is None:
        return list(host.services.values())
    name, _ = parse_service_name(text)
    if name not in host.services:
        raise NotFoundError(
            f"service {name}", "is not loaded", next="list services with `stead svc status`"
        )
    return [host.services[name]]
