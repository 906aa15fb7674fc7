"""Find the releases that a fleet's depot lacks. A new host could not install them.

`stead apply` asks for them so that it can upload them again. The fleet's verdict needs them too.

The *depot* serves the packages. A group's *good* release is the one with which a new member starts.
A service has its *own source* if its spec names another depot or a channel.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from math import inf
from typing import Final

from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import SteadError, UnavailableError
from supervisor.api.commands.handlers import handler
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.control.client import ProgressCallback
from supervisor.base.part import HostPart
from supervisor.fleet.core.release_choice import is_bundled
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.owner_parts import OwnerParts
from supervisor.fleet.planning_messages import CheckDepot
from supervisor.health.core.evidence import DepotState
from supervisor.health.core.requirements import has_own_source, names_channel
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.depot.depot_access import Depots

STATUS_TIMEOUT_S: Final = 3.0  # A lost depot must not hold up the status during an outage.
# A status must not crowd out the hosts' downloads.
REQUESTS_AT_ONCE: Final = 8

type Source = tuple[ServiceSpec, Ident | None]  # A service and its running release.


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


class DepotCheck(HostPart):
    """The test of the depot. Open pages ask every few seconds, and share its recent result."""

    def __init__(self) -> None:
        self._subject: object = None
        self._state, self._checked_at = DepotState(), -inf
        self._lock = asyncio.Lock()

    async def examine(self, view: FleetView, *, age_max_s: float) -> DepotState:
        releases, sources = _list_releases(view), _list_own_sources(view)
        subject = (view.declaration.depot_url, releases, sources)
        async with self._lock:
            if subject != self._subject or clock.now() - self._checked_at >= age_max_s:
                state, errors = await asyncio.gather(
                    _ask_depot(view, releases), _ask_own_sources(view, sources)
                )
                self._state = replace(state, source_errors=errors)
                self._subject, self._checked_at = subject, clock.now()
            return self._state


class DepotChecks(OwnerParts[DepotCheck]):
    name = "depot check"

    def __init__(self, host: Host) -> None:
        super().__init__(host, lambda _: DepotCheck())


def _list_releases(view: FleetView) -> dict[str, Ident]:
    """Return the release that each group needs from the fleet's depot."""
    declaration, releases = view.declaration, {}
    for service in declaration.services.values():
        spec = service.parse()
        release = view.states.find_good_release(spec.service_group)
        is_from_depot = spec.url is None and not is_bundled(spec.ident)
        if declaration.depot_url and is_from_depot and release is not None:
            releases[str(spec.service_group)] = release
    return releases


async def _ask_depot(view: FleetView, releases: Mapping[str, Ident]) -> DepotState:
    if not releases:
        return DepotState()
    declaration = view.declaration
    depots = view.host.depots.with_declared(declaration.depot_url, declaration.depot_authority)
    try:
        async with asyncio.timeout(STATUS_TIMEOUT_S):
            missing = await list_missing(depots, list(dict.fromkeys(releases.values())))
    except UnavailableError, TimeoutError:
        return DepotState(is_lost=True)
    except (SteadError, OSError) as error:
        return DepotState(error=str(error))
    return DepotState(
        missing={group: str(item) for group, item in releases.items() if item in missing}
    )


def _list_own_sources(view: FleetView) -> list[Source]:
    specs = (service.parse() for service in view.declaration.services.values())
    return [
        (spec, view.states.find_good_release(spec.service_group))
        for spec in specs
        if spec.should_run and has_own_source(spec)
    ]


async def _ask_own_sources(view: FleetView, sources: Sequence[Source]) -> dict[str, str]:
    """Return what is wrong with the depots and channels that services name, by group."""
    if not sources:
        return {}
    declaration, errors = view.declaration, {}
    depots = view.host.depots.with_declared(declaration.depot_url, declaration.depot_authority)
    slots = asyncio.Semaphore(REQUESTS_AT_ONCE)

    async def ask(spec: ServiceSpec, release: Ident | None) -> None:
        try:
            async with slots, asyncio.timeout(STATUS_TIMEOUT_S):
                error = await _describe_lack(depots, spec, release)
        except TimeoutError:
            error = "its depot does not respond"
        except (SteadError, OSError) as cause:
            error = f"its depot cannot be asked for {spec.ident}: {cause}"
        if error:
            errors[str(spec.service_group)] = error

    await asyncio.gather(*(ask(*source) for source in sources))
    return errors


async def _describe_lack(depots: Depots, spec: ServiceSpec, release: Ident | None) -> str:
    if spec.url and release is not None and not await depots.has_release(spec.url, release):
        return f"its depot lacks {release}"
    if not names_channel(spec):
        return ""
    latest = await depots.fetch_latest(spec.url, spec.ident, channel=spec.channel)
    return "" if latest else f"the channel {spec.channel} has no release of {spec.ident}"
