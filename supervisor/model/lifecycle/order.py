"""Determine the order in which the services on a host start and stop.

- `after` only sets an order. A service waits for dependencies that are starting, but not for those
  that are not loaded, are meant to stay down or have failed.
- `requires-ready` is a hard requirement. Each dependency must be loaded and ready, and healthy if
  it has a health check. A job's last run must have succeeded.
- Both settings apply only at startup. Later changes to a dependency do not affect a running
  service.
- Services stop in reverse order. A service with binds, which are dependencies on service groups,
  stops before the services that it binds to.
- A reverse proxy stops before the services that it routes to, unless one of those has to stop
  first.
- The private network starts before the services that use it, and stops last.
- A dependency cycle is rejected with an error that lists its services.
"""

from __future__ import annotations

from collections.abc import Collection, Mapping
from types import MappingProxyType
from typing import TYPE_CHECKING

from msgspec import Struct

from hart import bundle
from steadlib.errors import ConflictError, ServiceError
from supervisor.model.lifecycle.events import ServiceState
from supervisor.model.private_network import NETWORK_SERVICE, PrivateNetwork

if TYPE_CHECKING:
    from supervisor.model.spec.spec import ServiceSpec

NOT_STARTED = frozenset(
    {ServiceState.DOWN, ServiceState.WAITING, ServiceState.INITIALIZING, ServiceState.SPAWNING}
)


class NotYetError(ServiceError):
    """A dependency is not ready yet. This is not a failure of the waiting service."""


class DependencyState(Struct, frozen=True, kw_only=True):
    """The state of a service as seen by the services that depend on it.

    `should_run` is true if the desired state is up. `serving` is true if the service is ready and
    passes its health check, if it has one.
    """

    state: ServiceState
    should_run: bool
    serving: bool
    is_job: bool = False
    last_run_succeeded: bool = False  # Whether a job's last run succeeded.


def uses_tunnel(spec: ServiceSpec, network: PrivateNetwork) -> bool:
    """Return whether the service's group, or a group that it binds to, has tunnel addresses."""
    groups = (str(spec.service_group), *(bind.group for bind in spec.binds))
    has_addresses = bool(spec.private_network) or not network.users.keys().isdisjoint(groups)
    return spec.name != NETWORK_SERVICE and has_addresses


def describe_unmet_dependency(
    spec: ServiceSpec, others: Mapping[str, DependencyState]
) -> str | None:
    """Describe what a service must wait for, or return None if it can start.

    `others` holds the local services that it depends on.
    """
    tunnel = others.get(NETWORK_SERVICE) if spec.name != NETWORK_SERVICE else None
    if tunnel and tunnel.should_run and tunnel.state in {*NOT_STARTED, ServiceState.STARTING}:
        return f"{NETWORK_SERVICE} to be ready: it is {tunnel.state}"
    for name in spec.after:
        other = others.get(name)
        if (
            other is not None
            and other.should_run
            and not other.is_job
            and other.state in NOT_STARTED
        ):
            return f"{name} to be started: it is {other.state}"
    for name in spec.requires_ready:
        other = others.get(name)
        if other is None:
            return f"{name}, which is not loaded"
        if other.is_job and not other.last_run_succeeded:
            return f"a successful run of {name}"
        if not other.is_job and not other.serving:
            suffix = ", but not healthy" if other.state is ServiceState.READY else ""
            return f"{name} to be ready: it is {other.state}{suffix}"
    return None


def find_dependency_cycle(specs: Mapping[str, ServiceSpec], name: str) -> list[str]:
    """Return a dependency cycle that starts and ends with `name`, or an empty list."""
    return bundle.find_cycle(
        {service: (*spec.after, *spec.requires_ready) for service, spec in specs.items()}, name
    )


def describe_cycle(cycle: list[str]) -> str:
    return f"itself: {' after '.join(cycle)}"


def check_no_cycle(specs: Mapping[str, ServiceSpec], name: str) -> None:
    """Raise ConflictError if the service is part of a dependency cycle."""
    if cycle := find_dependency_cycle(specs, name):
        raise ConflictError(
            f"service {name}",
            f"would wait for {describe_cycle(cycle)}",
            next=(
                "break the cycle by removing one of these services from --after or --requires-ready"
            ),
        )


def stop_order(
    specs: Mapping[str, ServiceSpec], routes: Mapping[str, Collection[str]] = MappingProxyType({})
) -> list[list[str]]:
    """Return the service names in batches, in the order in which they should stop.

    A service stops after the services that bind to its group or start after it. The services in a
    cycle stop in one batch. `routes` maps each reverse proxy to the services that receive its
    requests.
    """
    remaining = dict(specs)
    batches: list[list[str]] = []
    while remaining:
        bound_groups = {
            bind.group
            for spec in remaining.values()
            for bind in spec.binds
            if bind.group != str(spec.service_group)
        }
        needed = {
            name for spec in remaining.values() for name in (*spec.after, *spec.requires_ready)
        }
        unneeded = {
            name
            for name, spec in remaining.items()
            if str(spec.service_group) not in bound_groups and name not in needed
        }
        upstreams = {name for proxy in remaining for name in routes.get(proxy, ()) if name != proxy}
        if len(unneeded) > 1:
            unneeded.discard(NETWORK_SERVICE)
        stoppable = unneeded - upstreams
        if not stoppable:  # An upstream service has to stop before its proxy.
            stoppable = unneeded
        if not stoppable:  # The remaining services depend on each other in a cycle.
            stoppable = set(remaining)
        batch = sorted(stoppable)
        batches.append(batch)
        for name in batch:
            del remaining[name]
    return batches


def start_order(specs: Mapping[str, ServiceSpec]) -> list[str]:
    """Return all service names, with dependencies before their dependents."""
    return [name for batch in reversed(stop_order(specs)) for name in batch]
