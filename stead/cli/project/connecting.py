"""Reach the ring of a project, and translate `stead.toml` for the state of that ring.

A project joins the ring that its hosts are in. Its *owner* is its environment, to whose part of the
ring every request refers. An *entry* names a host in the translated file, as in `root@web1`.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Final, NamedTuple

from msgspec.structs import replace

from hart.runtime.backing_services import BACKING_SERVICES
from stead.apply.ring import Ring
from stead.cli.project.hints import advise_for_project
from stead.files.fleet_file import FleetFile
from stead.files.kept_settings import find_outside_binds, keep_server_settings, keep_settings
from stead.files.project_directory import ProjectDirectory
from stead.files.project_file import Project
from stead.files.project_translation import Circumstances, get_server_role, translate
from stead.hosts.host import map_concurrently
from stead.hosts.login import Login
from stead.plan.isolation_defaults import choose_protection
from stead.plan.ring_state import RingState
from stead.targets.ssh.client import SshClient
from stead.targets.ssh.connections import Connections
from steadlib.errors import ConflictError, ErrorCode, NotFoundError, SteadError
from supervisor.fleet.conversion_messages import ReadRecordedProject

NEW_RING: Final = "stead"  # The name of a ring that a project creates.


class OpenProject(NamedTuple):
    """A deployed project. `fleet` is the translation of its file, without a new build's servers."""

    checkout: ProjectDirectory
    fleet: FleetFile
    connections: Connections
    ring: Ring
    state: RingState


@contextmanager
def open_ring(
    checkout: ProjectDirectory, *, is_quiet: bool = False
) -> Iterator[tuple[Connections, Ring, RingState]]:
    """Connect to the first host that responds, even if the project is not deployed yet."""
    advise_for_project(checkout.project)
    with Connections(translate(checkout.project, checkout.path, Circumstances())) as connections:
        try:
            connections.choose_contact(connections.entries, is_quiet=is_quiet)
        except SteadError as error:
            # A fleet may have taken the project over, and have other hosts by now.
            error.data.update(service=checkout.project.service, has_no_host=True)
            raise
        ring = Ring(SshClient(connections), connections.fleet.owner)
        yield connections, ring, _fetch_converted_state(checkout.project, ring)


def _fetch_converted_state(project: Project, ring: Ring) -> RingState:
    """Return the ring's state, or refuse a project that only `stead up` can convert."""
    advice = f"{project.format_command('up')}, which upgrades its hosts and converts it"
    try:
        state = ring.fetch_state()
    except ConflictError as error:
        if error.error_code != ErrorCode.IN_FLEET:  # The supervisor is too old.
            error.next = advice
        raise
    if not state.fleet.revision and ring.send(ReadRecordedProject(service=project.service)):
        raise ConflictError(project.service, "was deployed by Stead 0.5.0", next=advice)
    return state


@contextmanager
def open_project(checkout: ProjectDirectory, *, is_quiet: bool = False) -> Iterator[OpenProject]:
    """Connect to the first host that responds, or raise NotFoundError if nothing is deployed."""
    project = checkout.project
    with open_ring(checkout, is_quiet=is_quiet) as (connections, ring, state):
        if project.service not in state.fleet.declaration.services:
            raise NotFoundError(
                project.service, "is not deployed", next=project.format_command("up")
            )
        binds = list_declared_binds(project, state)
        connections.fleet = translate_for_ring(checkout, state, binds)
        yield OpenProject(checkout, connections.fleet, connections, ring, state)


def list_declared_binds(project: Project, state: RingState) -> tuple[str, ...]:
    declared = state.fleet.declaration.services.get(project.service)
    return tuple(bind.name for bind in declared.parse().binds) if declared is not None else ()


def find_ring_name(connections: Connections) -> str:
    """Return the name of the ring that the hosts are in, or else that of a new one."""

    def try_to_open(entry: str) -> None:
        with suppress(SteadError):  # The setup installs, repairs or refuses that host.
            connections.open_member(entry)

    connections.try_each(connections.log_in)
    map_concurrently(connections.usable, try_to_open)
    if connections.ring_name:
        return connections.ring_name
    key_names = set[str]()
    connections.try_each(lambda entry: key_names.update(connections.survey(entry).ring_keys))
    return min((name.rpartition("-")[0] for name in key_names), default=NEW_RING)


def translate_for_ring(
    checkout: ProjectDirectory, state: RingState, binds: tuple[str, ...]
) -> FleetFile:
    """Translate the file. `binds` has the names of the application's binds."""
    service = checkout.project.service
    entry = state.fleet.declaration.services.get(service)
    declared = entry.parse() if entry is not None else None
    outside = find_outside_binds(declared) if declared is not None else {}
    circumstances = Circumstances(
        ring=state.fleet.ring,
        binds=tuple(sorted((BACKING_SERVICES.keys() & binds) - outside.keys())),
        outside_binds={name: group for name, group in outside.items() if name in binds},
        data_host=_find_data_host(checkout, state),
    )
    draft = translate(checkout.project, checkout.path, circumstances)
    is_isolated = choose_protection(draft, state).isolate
    fleet = translate(
        checkout.project, checkout.path, replace(circumstances, is_isolated=is_isolated)
    )
    if declared is None:
        return fleet
    specs = {
        name: keep_server_settings(
            fleet.services[name].spec, item.parse(), checkout.project.group, is_isolated=is_isolated
        )
        for name, item in state.fleet.declaration.services.items()
        if name in fleet.services and name != service
    }
    specs[service] = keep_settings(fleet.services[service].spec, declared)
    return fleet.with_specs(specs)


def _find_data_host(checkout: ProjectDirectory, state: RingState) -> Login | None:
    """Return the file's host that has the servers. Another order of `hosts` does not move them."""
    server_roles = set(map(get_server_role, BACKING_SERVICES))
    labels = {
        Login.parse(entry).label
        for entry, host in state.fleet.declaration.hosts.items()
        if not server_roles.isdisjoint(host.roles)
    }
    return next((login for login in checkout.project.hosts if login.label in labels), None)
