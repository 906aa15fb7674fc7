"""Find the releases that a fleet's depot lacks. A new host could not install them.

`stead apply` asks for them so that it can upload them again. The fleet's status shows each one as a
*finding*, a difference from the declaration, and also reports a depot of Stead's that is down.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

from msgspec import Struct

from hart.ident import Ident
from steadlib.errors import SteadError, UnavailableError
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base.control.client import ProgressCallback
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.outcome import Finding, Kind
from supervisor.features.fleet.core.releases import is_bundled
from supervisor.features.fleet.fleet_view import FleetView
from supervisor.features.fleet.planning_messages import CheckDepot
from supervisor.service.depot.depot_access import Depots

STATUS_TIMEOUT_S: Final = 3.0  # A lost depot must not hold up the status during an outage.
# A status must not crowd out the hosts' downloads.
REQUESTS_AT_ONCE: Final = 8
APPLY_AGAIN: Final = "apply the file again"


async def list_missing(depots: Depots, releases: Sequence[Ident]) -> list[Ident]:
    missing = []
    for start in range(0, len(releases), REQUESTS_AT_ONCE):
        batch = releases[start : start + REQUESTS_AT_ONCE]
        requests = (depots.has_release(None, release) for release in batch)
        results = await asyncio.gather(*requests, return_exceptions=True)
        for release, result in zip(batch, results, strict=True):
            if isinstance(result, BaseException):
                raise result
            if not result:
                missing.append(release)
    return missing


@handler()
async def check_depot(host: Host, request: CheckDepot, _: ProgressCallback) -> list[str]:
    depots = host.depots.with_declared(request.url, request.authority)
    missing = await list_missing(depots, list(map(Ident.parse_full, request.releases)))
    return list(map(str, missing))


class DepotState(Struct, frozen=True, kw_only=True):
    """Whether the depot is unreachable, and a finding for each group whose release it lacks."""

    is_lost: bool = False
    findings: list[Finding] = []


def list_depot_drift(depot: DepotState, declaration: Declaration) -> list[Finding]:
    # A fleet file cannot name a CA, so only the depot that Stead runs has one in the declaration.
    # Another apply can repair that depot, but no external one.
    if depot.is_lost and declaration.depot_authority:
        return [Finding(Kind.NOTICE, f"does not respond; {APPLY_AGAIN}", "the depot")]
    return depot.findings


async def examine_depot(view: FleetView) -> DepotState:
    declaration, releases = view.declaration, {}
    for service in declaration.services.values():
        spec = service.parse()
        release = view.states.find_good_release(spec.service_group)
        is_from_depot = spec.url is None and not is_bundled(spec.ident)
        if declaration.depot_url and is_from_depot and release is not None:
            releases[str(spec.service_group)] = release
    if not releases:
        return DepotState()
    depots = view.host.depots.with_declared(declaration.depot_url, declaration.depot_authority)
    try:
        async with asyncio.timeout(STATUS_TIMEOUT_S):
            missing = await list_missing(depots, list(dict.fromkeys(releases.values())))
    except (SteadError, OSError) as error:
        return DepotState(is_lost=isinstance(error, UnavailableError | TimeoutError))
    findings = [
        Finding(Kind.NOTICE, f"the depot lacks {release}; {APPLY_AGAIN}", group)
        for group, release in releases.items()
        if release in missing
    ]
    return DepotState(findings=findings)
