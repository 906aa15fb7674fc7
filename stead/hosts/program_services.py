"""Plan the requests that run the newest installed reverse proxy or tunnel on a host.

A service's `row` is None if it is not loaded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Any, Final, NamedTuple

from supervisor.base.control.messages import Request
from supervisor.model.messages.service import LoadOptions, LoadService, StartService
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.private_network import NETWORK_SERVICE

TUNNEL_PACKAGE: Final = f"stead/{NETWORK_SERVICE}"
START_TIMEOUT_S: Final = 120


class Change(NamedTuple):
    request: Request[Any]
    message: str = ""


def find_newest(package: str, installed: Iterable[str]) -> str | None:
    releases = (ident for ident in installed if ident.startswith(f"{package}/"))
    return max(releases, key=lambda ident: ident.rpartition("/")[2], default=None)


def plan_tunnel(row: ServiceRow | None, installed: Iterable[str]) -> Iterator[Change]:
    if row is None or is_outdated(row, TUNNEL_PACKAGE, installed):
        yield Change(build_load(TUNNEL_PACKAGE, LoadOptions()), "starting the private network")
    elif not row.ready:
        yield Change(StartService(name=NETWORK_SERVICE, wait_s=START_TIMEOUT_S))


def is_outdated(row: ServiceRow, package: str, installed: Iterable[str]) -> bool:
    """Return whether a service needs an upgrade. One that an operator has pinned never does."""
    return (row.ident or package) == package and row.release != find_newest(package, installed)


def build_load(ident: str, options: LoadOptions) -> LoadService:
    return LoadService(ident, options, force=True, wait_s=START_TIMEOUT_S)
