"""Plan the requests that give a host the services of Stead that a project needs.

Each function compares a host's snapshot with the desired state, and returns nothing if they agree.
A service's `row` is None if it is not loaded.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from stead.hosts.program_services import START_TIMEOUT_S, Change, build_load, is_outdated
from supervisor.model.messages.service import LoadOptions, StartService, UnloadService
from supervisor.model.messages.service_status import ServiceRow
from supervisor.model.reverse_proxy import PROXY_PACKAGE, WEB_SERVER
from supervisor.model.storage.project_paths import BACKUP_PACKAGE

ARCHIVER_STOP_TIMEOUT_S: Final = 20  # The archiver saves the end of the log before it exits.


def plan_proxy(
    row: ServiceRow | None, installed: Iterable[str], *, isolate: bool
) -> Iterator[Change]:
    # The proxy is shared, so it stays isolated once any project has asked for that.
    options = LoadOptions(isolate=isolate or None)
    if row is None:
        yield Change(build_load(PROXY_PACKAGE, options), "starting the reverse proxy")
        return
    if is_outdated(row, PROXY_PACKAGE, installed):
        yield Change(build_load(PROXY_PACKAGE, LoadOptions()), "starting the reverse proxy")
    elif row.desired == "down":
        yield Change(StartService(name=WEB_SERVER))
    if isolate and not row.is_isolated:
        request = build_load(row.ident or PROXY_PACKAGE, options)
        yield Change(request, "restarting the reverse proxy as its own user")


def plan_archiver(name: str, row: ServiceRow | None, *, is_needed: bool) -> Iterator[Change]:
    if not is_needed:
        if row is not None:
            yield Change(UnloadService(name=name))
    elif row is None:
        options = LoadOptions(name=name, shutdown_timeout_s=ARCHIVER_STOP_TIMEOUT_S)
        yield Change(build_load(BACKUP_PACKAGE, options))
    elif row.desired == "down":
        yield Change(StartService(name=name, wait_s=START_TIMEOUT_S))
