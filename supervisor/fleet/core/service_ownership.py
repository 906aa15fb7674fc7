"""What a host remembers about the services that it manages for the fleet's declaration.

- A host changes only a service that it has loaded or adopted, and only while no operator has
  changed its settings. An operator's start or stop is not such a change, and holds until the file
  changes the desired state.
- A host unloads a service only for a descendant of a revision that assigned it. An absent, older or
  concurrent declaration therefore unloads nothing.

A service is *assigned* to a host that has one of its roles. The host *adopts* a service that was
loaded by hand with the expected spec. A revision's *ancestry* has its own ID and those of the
revisions that it builds on, newest first, and makes it their *descendant*.
"""

from __future__ import annotations

import dataclasses

from msgspec import Struct

from hart.ident import Ident
from supervisor.fleet.core.declaration import parse_spec
from supervisor.fleet.core.document import Content
from supervisor.model.spec.spec import ServiceSpec


class Switch(Struct, frozen=True, kw_only=True):
    """The spec, release and configuration that a service is switching to.

    They are stored in separate files. The switch is therefore saved first, so that the next
    supervisor completes it after a crash, and no process starts with only a part of it.
    """

    spec: str
    release: str | None
    config: int | None
    config_hash: str


class Managed(Struct, frozen=True, omit_defaults=True):
    """A service that the host has loaded or adopted for the declaration."""

    spec: str  # The declared text of the spec that it has.
    assigned_in: bytes  # The ID of a revision that has assigned it to this host.
    is_starting: bool = False  # Whether a start that no rollout watches has yet to succeed.
    switch: Switch | None = None
    former_spec_hash: str = ""  # The spec before the last switch, to which a rollback may return.
    released: tuple[str, ...] = ()  # Once it has given way, the releases whose hook has run.


class Memory(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What a host stores about the last revision of one owner that it has followed."""

    revision: int = 0
    ancestry: tuple[bytes, ...] = ()
    claimed_roles: tuple[str, ...] = ()
    depot: tuple[str, str] = ("", "")  # The URL and the CA certificate.
    origin_keys: tuple[str, ...] = ()  # The texts of the keys that it trusts for the declaration.
    retired_hosts: tuple[bytes, ...] = ()  # The lost members that have left the file.
    services: dict[str, Managed] = {}
    done_changes: tuple[str, ...] = ()  # The IDs of the latest changes that it has seen succeed.
    rejections: dict[str, str] = {}  # Why Stead 0.4.0 has undone a spec, by the ID of its change.
    uses_proxy: bool = False  # Whether a project has had a site here, and may be the last one.
    rebooted_at: float = 0.0  # The Unix time of its last reboot in a window.
    rebooted_from: str = ""  # The ID of the boot before that, until the host is healthy again.

    def is_ahead_of(self, content: Content) -> bool:
        return content.id in self.ancestry[1:]


def may_unload(managed: Managed, content: Content) -> bool:
    """Return whether the author of a revision without the service knew that it ran here."""
    # A declaration without any service is probably a mistake, and unloads nothing.
    return bool(content.declaration.services) and managed.assigned_in in content.ancestry


def expects_hosts(name: str, content: Content) -> bool:
    """Return whether a service has a listed host, or a role that hosts are meant to claim."""
    declaration = content.declaration
    roles = set(declaration.roles).union(*(host.roles for host in declaration.hosts.values()))
    return name in declaration.list_services(roles)


def has_settings(current: ServiceSpec, wanted: ServiceSpec) -> bool:
    """Return whether a service has a spec's settings, whether or not it is stopped."""
    if current == wanted:
        return True
    # `other` has the fields of other programs, which no fleet file determines.
    return current == dataclasses.replace(wanted, desired=current.desired, other=current.other)


def prepare_adoption(
    current: ServiceSpec, wanted: ServiceSpec, release: Ident | None
) -> ServiceSpec:
    """Return a spec that was loaded by hand with the declared fields that change no process.

    These are an ident that names the running `release`, and the field that only the fleet can set.
    """
    if wanted.ident == release:
        current = dataclasses.replace(current, ident=wanted.ident)
    if current.private_network is not None:
        return current
    return dataclasses.replace(current, private_network=wanted.private_network)


def is_untouched(managed: Managed, current: ServiceSpec) -> bool:
    """Return whether no operator has changed a service's settings."""
    # During a switch, the spec may already be the new one.
    return managed.switch is not None or has_settings(current, parse_spec(managed.spec))


def build_spec(text: str, managed: Managed, current: ServiceSpec) -> ServiceSpec:
    """Return the spec that a managed service gets for a declared text."""
    wanted = parse_spec(text)
    if wanted == current and text == managed.spec:
        return current
    previous = parse_spec(managed.spec)
    # `desired` is up or down. An operator's start or stop holds unless the file changes it.
    if wanted.desired is previous.desired:
        wanted = dataclasses.replace(wanted, desired=current.desired)
    return dataclasses.replace(wanted, other=current.other)
