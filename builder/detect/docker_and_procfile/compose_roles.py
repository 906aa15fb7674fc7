"""Classify the services of a Compose file as workers, one-off tasks or on-demand tasks.

Only services that are built from the application's own directory get a role. A service is a worker
only if `docker compose up` starts it and nothing indicates that it exits.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from graphlib import CycleError, TopologicalSorter
from typing import Final

from msgspec import Struct

from builder.detect.application import Application
from builder.detect.compose_file import Service

MAIN_NAMES: Final = ("web", "app", "server", "api")  # The conventional names of the main process.
# A service is not started if one of these keys was not understood.
DECISIVE_KEYS: Final = (".command", ".deploy", ".entrypoint", ".profiles", ".scale")


class ComposeRoles(Struct, frozen=True, kw_only=True):
    """The application's own services.

    `release` lists, in order, the services that must succeed before the application starts.
    The `processes` that `on_demand` names run on demand rather than as workers.
    """

    main: Service | None
    release: Sequence[Service]
    processes: Sequence[Service]
    on_demand: frozenset[str]


def assign_roles(application: Application) -> ComposeRoles:
    services = application.compose.services
    built = [
        service for service in services.values() if service.build and service.build.context == "."
    ]
    images = {service.image for service in built} - {""}
    local = [
        service for service in services.values() if service in built or service.image in images
    ]
    one_off_names = find_awaited(services.values())
    main = choose_main([service for service in local if service.name not in one_off_names])
    others = [
        service
        for service in local
        if service is not main and (service.command or service.entrypoint)
    ]
    # A one-off task that a started service waits for, such as a migration, runs in a hook.
    awaited_names = find_awaited(filter(is_started, services.values()))
    release = [
        service
        for service in sort_by_dependencies(services)
        if service in others
        and service.name in awaited_names
        and is_started(service)
        and not needs_container(service, main or Service(name=""))
    ]
    processes = [service for service in others if service not in release]
    # Compose doesn't restart services by default, but most workers simply omit the setting.
    on_demand = frozenset(
        service.name
        for service in processes
        if not is_started(service) or service.restart == "no" or service.name in one_off_names
    )
    return ComposeRoles(main=main, release=release, processes=processes, on_demand=on_demand)


def choose_main(candidates: Sequence[Service]) -> Service | None:
    """Return the service that serves requests, preferring those that Compose starts."""
    active = list(filter(is_started, candidates))
    for services in (active, candidates):
        with_ports = [service for service in services if service.ports]
        with_default_command = [service for service in services if not service.command]
        with_usual_name = [service for service in services if service.name in MAIN_NAMES]
        if matches := with_ports or with_default_command or with_usual_name:
            return min(matches, key=lambda service: service.name not in MAIN_NAMES)
    return active[0] if active else None


def is_started(service: Service) -> bool:
    """Return whether `docker compose up` is known to start the service without further options."""
    is_unclear = any(part.place.endswith(DECISIVE_KEYS) for part in service.unread)
    return service.replicas > 0 and not service.profiles and not is_unclear


def needs_container(service: Service, main: Service) -> bool:
    """Return whether a service needs root or another image than `main`, which hooks lack."""
    dockerfiles = {build.dockerfile for build in (service.build, main.build) if build}
    return len(dockerfiles) > 1 or (_is_root(service) and not _is_root(main))


def _is_root(service: Service) -> bool:
    return service.user.partition(":")[0] in ("root", "0")


def find_awaited(services: Iterable[Service]) -> set[str]:
    """Return the services that must exit successfully before one of `services` can start."""
    return {
        name
        for service in services
        for name, condition in service.depends_on.items()
        if condition == "service_completed_successfully"
    }


def sort_by_dependencies(services: Mapping[str, Service]) -> list[Service]:
    sorter = TopologicalSorter({name: service.depends_on for name, service in services.items()})
    try:
        return [services[name] for name in sorter.static_order() if name in services]
    except CycleError:
        # Compose rejects such a file, but its other contents are still useful as hints.
        return list(services.values())
