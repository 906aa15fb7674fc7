"""Take over the services that already run in a ring without a fleet file, such as a project's.

A host changes only the services that it has *adopted*, and it adopts a service only if the declared
spec equals the loaded one. That never holds for a service with a plan, whose release is a new
build. The first apply therefore begins with a revision of its own, which declares those services
exactly as they run. The file then follows as an ordinary change, with its rollouts and rollback.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from stead.apply.ring import Ring
from stead.files.fleet_file import FleetFile, SecretKey
from stead.plan.adoptable_services import list_running
from stead.plan.plan_steps import TakeOverServices
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError
from steadlib.listing import summarize_names
from supervisor.fleet.core.declaration import Declaration, DeclaredService, parse_spec
from supervisor.fleet.messages import AwaitFleet, PublishFleet
from supervisor.fleet.secrets.messages import CopyFleetSecret
from supervisor.model.messages.host_file import GetHostState
from supervisor.model.spec.spec import ServiceSpec

# Adopting the running services downloads and restarts nothing.
ADOPTION_WAIT_S: Final = 120.0


def take_over(ring: Ring, step: TakeOverServices) -> None:
    """Have the hosts adopt their services."""
    fleet, state, declaration, (line,) = step.fleet, step.state, step.declaration, step.lines
    running = list_running(fleet, state)
    specs = read_specs(ring, state, running)
    services = {
        name: DeclaredService(spec.render(), declaration.services[name].roles)
        for name, spec in specs.items()
    }
    # The other hosts join with the file, which gives them their secrets first.
    member_ids = {member_id for members in running.values() for member_id in members}
    adopted = Declaration(
        may_skip_turns=declaration.may_skip_turns,
        services=services,
        hosts={
            key: host for key, host in declaration.hosts.items() if host.member_id in member_ids
        },
        roles=declaration.roles,
        depot_url=declaration.depot_url,
        depot_authority=declaration.depot_authority,
        depot_host=declaration.depot_host,
        origin_keys=declaration.origin_keys,
        deployers=declaration.deployers,
        builds=declaration.builds,
    )
    _require_same_hosts(fleet, adopted, state, running)
    align_secrets(ring, (secret.keys for secret in fleet.secrets.values()), state)
    # A declaration is a fleet file as the ring stores it. This one becomes the first revision.
    request = PublishFleet(declaration=adopted, expected_revision=0, summary=str(line), groups={})
    ring.send(AwaitFleet(revision=ring.send(request), wait_s=ADOPTION_WAIT_S))


def read_specs(
    ring: Ring, state: RingState, running: Mapping[str, list[str]]
) -> dict[str, ServiceSpec]:
    """Return the loaded spec of each service. Raise ConflictError if its hosts disagree."""
    specs: dict[str, ServiceSpec] = {}
    for member_id in sorted({member_id for members in running.values() for member_id in members}):
        for name, text in ring.send_to(member_id, GetHostState()).services.items():
            spec = dataclasses.replace(parse_spec(text), other={})
            if name in running and specs.setdefault(name, spec) != spec:
                raise ConflictError(
                    f"service {name}",
                    f"has other settings on {state.members[member_id].name} than on another host",
                    next="compare them with stead --on HOST export, and make them equal",
                )
    return specs


def _require_same_hosts(
    fleet: FleetFile, adopted: Declaration, state: RingState, running: Mapping[str, list[str]]
) -> None:
    """Raise ConflictError unless the file puts each service on the hosts that run it now."""
    for name, service in adopted.services.items():
        hosts = adopted.hosts.values()
        assigned = {host.member_id for host in hosts if set(host.roles) & set(service.roles)}
        if differing := assigned.symmetric_difference(running[name]):
            raise ConflictError(
                f"{fleet.source} [service.{name}]",
                f"cannot be taken over and moved at once, as on "
                f"{summarize_names(state.name_members(differing))}; nothing was published",
                next="first apply the file with roles that match where the service runs",
            )


def align_secrets(ring: Ring, secrets: Iterable[Sequence[SecretKey]], state: RingState) -> None:
    """Record which keys of a secret have the same value, although they were stored separately.

    Such keys get the same *stamp*, the time at which a value was set, by which plans compare them.
    """
    for keys in secrets:
        stored = {key: state.get_group(key.group).secrets.get(key.key) for key in keys}
        (source, original), *others = stored.items()
        for key, facts in others:
            if original is None or facts is None or facts.stamp == original.stamp:
                continue
            readers = filter(state.is_reachable, set(facts.readers).intersection(original.readers))
            if reader := min(filter(ring.has_socket_of, readers), default=""):
                request = CopyFleetSecret(
                    group=key.group,
                    key=key.key,
                    source=f"{source.group}/{source.key}",
                    readers=state.to_recipients(facts.readers),
                    only_if_equal=True,
                )
                ring.send_to(reader, request)
