"""Plan the requests that give a host the services of Stead that a project needs.

Each function compares a host's snapshot with the desired state, and returns nothing if they agree.
A service's `row` is None if it is not loaded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from supervisor.base.control.messages import Request
from supervisor.features.projects.services import BACKUP_PACKAGE, WEB_SERVER
from supervisor.model.messages.service import LoadOptions, LoadService, StartService, UnloadService
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import NETWORK_SERVICE

PROXY_PACKAGE: Final = f"stead/{WEB_SERVER}"
TUNNEL_PACKAGE: Final = f"stead/{NETWORK_SERVICE}"
START_TIMEOUT_S: Final = 120
ARCHIVER_STOP_TIMEOUT_S: Final = 20  # The archiver saves the end of the log before it exits.


class Change(NamedTuple):
    request: Request[Any]
    message: str = ""


def find_newest(package: str, installed: Iterable[str]) -> str | None:
    releases = (ident for ident in installed if ident.startswith(f"{package}/"))
    return max(releases, key=lambda ident: ident.rpartition("/")[2], default=None)


def plan_proxy(
    row: ServiceRow | None, installed: Iterable[str], *, isolate: bool
) -> Iterator[Change]:
    # The proxy is shared, so it stays isolated once any project has asked for that.
    options = LoadOptions(isolate=isolate or None)
    if row is None:
        yield Change(_load(PROXY_PACKAGE, options), "starting the reverse proxy")
        return
    if _is_outdated(row, PROXY_PACKAGE, installed):
        yield Change(_load(PROXY_PACKAGE, LoadOptions()), "starting the reverse proxy")
    elif row.desired == "down":
        yield Change(StartService(name=WEB_SERVER))
    if isolate and not row.is_isolated:
        request = _load(row.ident or PROXY_PACKAGE, options)
        yield Change(request, "restarting the reverse proxy as its own user")


def plan_tunnel(row: ServiceRow | None, installed: Iterable[str]) -> Iterator[Change]:
    if row is None or _is_outdated(row, TUNNEL_PACKAGE, installed):
        yield Change(_load(TUNNEL_PACKAGE, LoadOptions()), "starting the private network")
    elif not row.ready:
        yield Change(StartService(name=NETWORK_SERVICE, wait_s=START_TIMEOUT_S))


def plan_archiver(name: str, row: ServiceRow | None, *, is_needed: bool) -> Iterator[Change]:
    if not is_needed:
        if row is not None:
            yield Change(UnloadService(name=name))
    elif row is None:
        options = LoadOptions(name=name, shutdown_timeout_s=ARCHIVER_STOP_TIMEOUT_S)
        yield Change(_load(BACKUP_PACKAGE, options))
    elif row.desired == "down":
        yield Change(StartService(name=name, wait_s=START_TIMEOUT_S))


def _is_outdated(row: ServiceRow, package: str, installed: Iterable[str]) -> bool:
    """Return whether a service needs an upgrade. One that an operator has pinned never does."""
    return (row.ident or package) == package and row.release != find_newest(package, installed)


def _load(ident: str, options: LoadOptions) -> LoadService:
    return LoadService(ident, options, force=True, wait_s=START_TIMEOUT_S)
