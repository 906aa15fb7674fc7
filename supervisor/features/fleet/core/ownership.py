"""Decide which services of a host belong to the declaration, and which spec each should have."""

from __future__ import annotations

import dataclasses
from collections.abc import Mapping

from msgspec import Struct

from hart.ident import Ident
from supervisor.cli.host.host_plan import plan_service_steps
from supervisor.features.fleet.core.declaration import parse_spec
from supervisor.features.fleet.core.document import Content
from supervisor.model.lifecycle.last_good import with_settings
from supervisor.model.spec.spec import ServiceSpec


class Target(Struct, frozen=True):
    """A spec that a host should have, and the ID of the attempt to reach it."""

    id: str
    spec: str
    is_rollback: bool = False


class Trial(Struct, frozen=True, omit_defaults=True):
    """A spec that has been written, but has not served for its health-check period yet."""

    target_id: str
    previous: str = ""  # The spec that it has replaced.
    was_serving: bool = False
    is_decisive: bool = False  # Whether a failure undoes the change on all hosts.


class Failure(Struct, frozen=True):
    """A target that has failed on this host, and the spec to which the host returns."""

    target_id: str
    reason: str
    previous: str


class Managed(Struct, frozen=True, omit_defaults=True):
    """A service that the host has loaded or adopted for the declaration."""

    spec: str
    assigned_in: bytes  # The ID of a revision that has assigned it to this host.
    trial: Trial | None = None
    failure: Failure | None = None
    former_release: str = ""  # The release that the last change of the ident has replaced.


class Memory(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a host stores about the last revision that it has followed."""

    revision: int = 0
    ancestry: tuple[bytes, ...] = ()
    claimed_roles: tuple[str, ...] = ()
    depot: tuple[str, str] = ("", "")  # The URL and the CA certificate.
    retired_hosts: tuple[bytes, ...] = ()
    services: dict[str, Managed] = {}
    rejections: dict[str, str] = {}

    def is_ahead_of(self, content: Content) -> bool:
        return content.id in self.ancestry[1:]


def may_unload(managed: Managed, content: Content) -> bool:
    """Return whether the author of a revision without the service knew that it ran here."""
    return bool(content.declaration.services) and managed.assigned_in in content.ancestry


def expects_hosts(name: str, content: Content) -> bool:
    """Return whether a service has a listed host, or a role that hosts are meant to claim."""
    declaration = content.declaration
    roles = set(declaration.roles).union(*(host.roles for host in declaration.hosts.values()))
    return name in declaration.list_services(roles)


def choose_target(
    name: str, content: Content, rejections: Mapping[str, str], failure: Failure | None
) -> tuple[Target, str]:
    """Return the spec to run, and the reason if that is not the declared one."""
    change = content.changes[name]
    target, reason = Target(change.id, content.declaration.services[name].spec), ""
    if change.id in rejections:
        target = Target(f"{change.id} undone", change.fallback, is_rollback=True)
        reason = rejections[change.id]
    if failure is not None and failure.target_id == target.id:
        return Target("", failure.previous, is_rollback=True), reason or failure.reason
    return target, reason


def find_release_to_restore(target: Target, managed: Managed | None) -> Ident | None:
    """Return the release to which a rollback returns, if the undone change has replaced one."""
    if not target.is_rollback or managed is None or not managed.former_release:
        return None
    release = Ident.parse(managed.former_release)
    return release if release.satisfies(parse_spec(target.spec).ident) else None


def has_settings(current: ServiceSpec, wanted: ServiceSpec) -> bool:
    """Return whether a service has a spec's settings, whether or not it is stopped."""
    wanted = dataclasses.replace(wanted, desired=current.desired)
    return current == wanted or not list(plan_service_steps(current, wanted))


def is_untouched(managed: Managed, current: ServiceSpec) -> bool:
    """Return whether no operator has changed a service's settings.

    During a trial, the last supervisor may have exited before the write or after a rollback.
    """
    written = parse_spec(managed.spec)
    candidates = [written]
    if managed.trial is not None and managed.trial.previous:
        previous = parse_spec(managed.trial.previous)
        restored = with_settings(written, previous)
        candidates += [previous, restored, dataclasses.replace(restored, ident=previous.ident)]
    return any(has_settings(current, candidate) for candidate in candidates)


def build_spec(target: Target, managed: Managed | None, current: ServiceSpec | None) -> ServiceSpec:
    """Return the spec to write. An operator's start or stop holds until the file changes it."""
    wanted = parse_spec(target.spec)
    if current is None or managed is None:
        return wanted
    if wanted.desired is parse_spec(managed.spec).desired:
        wanted = dataclasses.replace(wanted, desired=current.desired)
    share_data = wanted.share_data or current.share_data
    return dataclasses.replace(wanted, other=current.other, share_data=share_data)
