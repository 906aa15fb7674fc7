"""The inputs from which implied settings follow, and the collection of those settings.

An *implied* key is a key of a group's configuration that Stead derives from the file, such as a
database's account. The file owns it like a key that it states, and removes it when it no longer
follows.

`Inputs` can read a key in three ways:

    read_stated   the value in the file's [config] table
    read_stored   the value in the ring, with which the service runs now
    read_chosen   the user's value: the stated one, or a stored one that the file does not own

A package's *needs* are what it declares, such as its logins and its port. A service's *choices* are
the names and the port that earlier applies have picked for it.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping, Sequence
from typing import Any

from msgspec import Struct

from hart.config.layers import get_path
from stead.files.completed_fleet import FleetWithBackups
from stead.files.fleet_file import SecretEntry, SecretKey, to_variable
from stead.plan.configuration import read_config
from stead.plan.declaration import find_predecessor
from stead.plan.lines import PlanLine
from stead.plan.ring_state import RingState
from steadlib.errors import ConfigError
from supervisor.fleet.core.declaration import ServiceChoices
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.spec.spec import ServiceGroup

KeyPath = tuple[str, ...]


class Implied(Struct, frozen=True, kw_only=True):
    """Implied values by group and key path, implied secrets by name, and their consequences."""

    values: dict[str, dict[KeyPath, object]] = {}
    secrets: dict[str, SecretEntry] = {}
    risks: tuple[PlanLine, ...] = ()
    notes: tuple[str, ...] = ()


def combine(parts: Iterable[Implied]) -> Implied:
    values: dict[str, dict[KeyPath, object]] = {}
    secrets: dict[str, SecretEntry] = {}
    risks: list[PlanLine] = []
    notes: list[str] = []
    for part in parts:
        for group, entries in part.values.items():
            if entries:
                values.setdefault(group, {}).update(entries)
        secrets |= part.secrets
        risks += part.risks
        notes += part.notes
    return Implied(values=values, secrets=secrets, risks=tuple(risks), notes=tuple(notes))


class Inputs(Struct, frozen=True, kw_only=True):
    """A file and its ring. `needs` and `hosts` are by service, and `needs` may lack some."""

    fleet: FleetWithBackups
    state: RingState
    needs: Mapping[str, PackageNeeds]
    hosts: Mapping[str, set[str]]
    listening_ports: Mapping[str, frozenset[int]] = {}  # By member ID, as far as they are known.

    def get_group(self, service: str) -> str:
        return str(self.fleet.services[service].spec.service_group)

    def locate(self, service: str) -> str:
        """Return the service's place in the file, for error messages."""
        return f"{self.fleet.source} [service.{service}]"

    def read_stated(self, service: str, path: KeyPath) -> Any:
        """Return the value in the service's [config] table, or None."""
        group = ServiceGroup.parse(self.get_group(service))
        return get_path(self.fleet.desired.config.get(group, {}), path)

    def read_stored(self, service: str, path: KeyPath) -> Any:
        """Return the value with which the service runs, or None. It may be changing its group."""
        group = self.state.get_declared_group(service) or self.get_group(service)
        return get_path(read_config(self.state.get_group(group)), path)

    def read_proxy_setting(self, path: KeyPath) -> Any:
        """Return a stored value of the reverse proxy, or None."""
        return get_path(read_config(self.state.get_group(PROXY_GROUP)), path)

    def read_chosen(self, service: str, path: KeyPath) -> Any:
        """Return the value that the user has given a key, in the file or by hand, or None."""
        name = self.get_group(service)
        group, facts = ServiceGroup.parse(name), self.state.get_group(name)
        if (stated := self.read_stated(service, path)) is not None:
            return stated
        if name in self.fleet.restored_variables:  # They replace all that the ring has.
            return get_path(self.fleet.restored_variables[name], path)
        # A stored value is the user's if [keep] lists it, or if the group has no [config] table and
        # no earlier file has set the key.
        kept = self.fleet.desired.kept_key_paths.get(group, ())
        is_kept = any(path[: len(prefix)] == tuple(prefix) for prefix in kept)
        is_unowned = group not in self.fleet.desired.config and list(path) not in facts.file_keys
        return get_path(read_config(facts), path) if is_kept or is_unowned else None

    def is_chosen(self, service: str, path: KeyPath) -> bool:
        """Return whether the user provides a key, as a value or through a [secret] table."""
        return self.is_stated(service, path) or self.read_chosen(service, path) is not None

    def is_stated(self, service: str, path: KeyPath) -> bool:
        """Return whether the file has a key, in a [config] table or in a [secret] table."""
        location = f"{self.get_group(service)}:{'.'.join(path)}"
        is_secret = location in map(str, self.fleet.secret_keys)
        return is_secret or self.read_stated(service, path) is not None

    def offer(self, service: str, values: Mapping[KeyPath, object]) -> Implied:
        """Imply those of the values for which the user has not chosen another."""
        unset = {path: value for path, value in values.items() if not self.is_chosen(service, path)}
        return Implied(values={self.get_group(service): unset})

    def build_key(self, service: str, key: str) -> SecretKey:
        """Return the place of a secret in a service's configuration, with its reading roles."""
        group = self.get_group(service)
        return SecretKey(group, key, self.fleet.reader_roles[group])

    def generate(self, name: str, keys: Sequence[SecretKey]) -> Implied:
        """Imply a secret with a generated value."""
        if to_variable(name) in map(to_variable, self.fleet.secrets):
            raise ConfigError(
                f"{self.fleet.source} [secret.{name}]",
                f"has the name of the secret that Stead generates for {keys[-1]}",
                next="rename the table",
            )
        return Implied(secrets={name: SecretEntry(keys=tuple(keys), is_generated=True)})

    def can_read_secrets(self, service: str) -> bool:
        """Return whether any host could decrypt a secret of the service.

        It takes a host in [hosts], or an AWS role. A role that a host only claims gives no access.
        """
        roles = self.fleet.reader_roles[self.get_group(service)]
        return bool(self.fleet.list_hosts(roles) or self.fleet.aws_roles.keys() & roles)

    def get_choices(self, service: str) -> ServiceChoices:
        """Return what earlier applies have chosen. A new service gets generated logins."""
        declaration = self.state.fleet.declaration
        is_new = service not in declaration.services and not self.is_running(service)
        if is_new and service in self.fleet.saved:
            return self.fleet.read_saved_record(service).choices
        return declaration.choices.get(service, ServiceChoices(is_provided=is_new))

    def find_predecessor(self, service: str) -> str:
        """Return the removed service that a new one seems to be under another name, or ""."""
        return find_predecessor(self.fleet, self.state, service)

    def is_serving(self, service: str) -> bool:
        group = self.state.get_declared_group(service) or self.get_group(service)
        return bool(self.state.get_group(group).serving)

    def is_running(self, service: str) -> bool:
        group = self.state.get_declared_group(service) or self.get_group(service)
        return bool(self.state.get_group(group).members)

    def may_share_host(self, first: str, second: str) -> bool:
        roles = (set(self.fleet.services[name].roles) for name in (first, second))
        return bool(set.intersection(*roles) or self.hosts[first] & self.hosts[second])
