"""Generate and edit the files of several owners: the fleet file, and projects' environments.

The owners share packages, origin keys and hosts, and every package has the same default port. No
two edits choose the same name or domain, unless a conflict is asked for.
"""

from __future__ import annotations

from collections.abc import Mapping
from dataclasses import dataclass, field, replace
from itertools import count
from random import Random
from typing import Any, Final

from hart.keys.format import generate_signing_pair
from hart.toml import dumps, loads
from supervisor.fleet.core.claims import Resource
from tests.support.sim.fleet.file_generator import OFFICE, ROLES, FleetFile, ServiceFile
from tests.support.sim.fleet.fleet import TIMESTAMP, Fleet
from tests.support.sim.fleet.service import CRASHES

PACKAGES: Final = ("web", "api")  # An owner has at most one service of each.
LASTING_HOSTS: Final = ("h1", "h2")  # They are never lost.
ACCESS_RULES: Final[tuple[Mapping[str, Any], ...]] = (
    {"password": False},
    {"password": True},
    {"password": False, "allow-from": [OFFICE]},
    {"password": True, "allow-from": [OFFICE]},
)
EDITS: Final = {
    "release": 3,
    "table": 2,
    "secret": 2,
    "site": 4,
    "roles": 1,
    "rename": 1.5,
    "add or remove": 2,
    "hosts": 3,
    "keys": 2,
}


@dataclass(frozen=True, kw_only=True)
class OwnedService(ServiceFile):
    package: str
    site_keys: Mapping[str, Any] = field(default_factory=dict)
    port: int = 0  # Without one, Stead chooses it.

    @property
    def site(self) -> dict[str, Any]:
        return dict(self.site_keys)

    @property
    def release(self) -> str:
        return f"t/{self.package}/{self.version}/{TIMESTAMP}"

    @property
    def state(self) -> tuple[object, ...]:
        return self.release, *super().state[1:]


@dataclass(frozen=True, kw_only=True)
class OwnerFile(FleetFile):
    """The first of its hosts has both roles and lasts, so every secret keeps a reader."""

    owner: str
    services: Mapping[str, OwnedService]
    isolate: bool | None = True
    private_network: bool | None = False

    @property
    def used_hosts(self) -> list[str]:
        """The hosts that have a service. The rendered file lists only these."""
        return sorted({host for name in self.services for host in self.list_hosts(name)})

    def build_spec_table(self, name: str) -> dict[str, Any]:
        return super().build_spec_table(name) | {"ident": self.services[name].release, "name": name}

    def render(self) -> str:
        document = loads(super().render(), thing="file")
        del document["role"]  # No host can claim the role of a project.
        used = {role for service in self.services.values() for role in service.roles}
        document["hosts"] = {name: sorted(used & {*self.hosts[name]}) for name in self.used_hosts}
        for table in document["service"].values():
            del table["name"]
        for service in (service for service in self.services.values() if service.port):
            document["config"][service.group]["port"] = service.port
        return dumps(document)

    def with_service(self, service: OwnedService) -> OwnerFile:
        return replace(self, services={**self.services, service.name: service})

    def without_service(self, name: str) -> OwnerFile:
        services = {key: value for key, value in self.services.items() if key != name}
        return replace(self, services=services)

    def without_host(self, name: str) -> OwnerFile:
        return replace(self, hosts={key: value for key, value in self.hosts.items() if key != name})


class OwnerEditor:
    """The authors of all owners' files. They also publish the releases that the files name."""

    def __init__(self, fleet: Fleet, rng: Random) -> None:
        self._fleet, self._rng = fleet, rng
        self._numbers = count(100)
        self._keys = [generate_signing_pair(name, TIMESTAMP).public.text() for name in "ab"]
        for package in PACKAGES:
            fleet.publish(f"t/{package}/1")

    def create_file(self, owner: str) -> OwnerFile:
        file = OwnerFile(owner=owner, hosts={self._rng.choice(LASTING_HOSTS): ROLES}, services={})
        file = file.with_service(self._create_service(owner, PACKAGES[0]))
        if self._rng.random() < 0.7:
            file = self._edit_hosts(file)
        return self._make_edit(file, "keys")

    def edit(self, file: OwnerFile) -> OwnerFile:
        for edit in self._rng.choices(list(EDITS), list(EDITS.values()), k=self._rng.randint(1, 3)):
            file = self._make_edit(file, edit)
        return file

    def break_service(self, file: OwnerFile) -> OwnerFile:
        service = self._choose_service(file)
        if self._rng.random() < 0.5:
            table = {**self._create_table(), "crash": True}
            return file.with_service(replace(service, is_bad=True, table=table))
        return file.with_service(replace(self._release(service, CRASHES), is_bad=True))

    def slow_down(self, file: OwnerFile) -> OwnerFile:
        """Return a file whose rollout outlasts the scenario."""
        service = self._release(self._choose_service(file))
        settings = {**service.settings, "update": {"min_healthy_time": "4m"}}
        return file.with_service(replace(service, settings=settings))

    def repair(self, file: OwnerFile) -> OwnerFile:
        """Correct the bad and the slow services, and keep the other edits."""
        for service in file.services.values():
            if service.is_bad or service.settings != self._create_settings():
                table, settings = self._create_table(), self._create_settings()
                good = replace(service, is_bad=False, version=1, table=table, settings=settings)
                file = file.with_service(good)
        return file

    def change_port(self, file: OwnerFile, name: str) -> OwnerFile:
        return file.with_service(replace(file.services[name], port=9000 + next(self._numbers)))

    def add_conflict(self, file: OwnerFile, other: OwnerFile) -> tuple[OwnerFile, OwnedService]:
        """Return a file with a further service, which takes something from the other file."""
        taken = self._choose_service(other)
        service = replace(self._create_service(file.owner, taken.package), roles=ROLES)
        resource = self._rng.choice(list(Resource))
        if resource is Resource.PORT:
            name = min(other.list_hosts(taken.name))
            host = next(host for host in self._fleet.hosts if host.name == name)
            port = host.internals.services[taken.name].run.cfg["port"]
            service = replace(service, port=port)
            file = replace(file, hosts={**file.hosts, name: ROLES})
        elif resource is Resource.ROUTE and taken.site:
            site = self._create_site() | {"domains": taken.site["domains"]}
            service = replace(service, site_keys=site)
        else:
            service = replace(service, name=taken.name)
        return file.with_service(service), service

    def _choose_service(self, file: OwnerFile) -> OwnedService:
        return file.services[self._rng.choice(sorted(file.services))]

    def _create_name(self, owner: str) -> str:
        return f"{owner.replace('.', '-') or 'fleet'}-{next(self._numbers)}"

    def _create_table(self) -> dict[str, Any]:
        return {"word": f"w{next(self._numbers)}"}

    def _create_settings(self) -> dict[str, Any]:
        return {"publish": [], "warm_up": 1, "update": {"min_healthy_time": "2s"}}

    def _create_site(self) -> dict[str, Any]:
        domain = f"site{next(self._numbers)}.example.org"
        return {"domains": [domain], **self._rng.choice(ACCESS_RULES)}

    def _create_service(self, owner: str, package: str) -> OwnedService:
        return OwnedService(
            name=self._create_name(owner),
            package=package,
            version=1,
            roles=self._rng.choice((ROLES, ROLES[:1])),
            spec_number=next(self._numbers),
            table=self._create_table(),
            settings=self._create_settings(),
            has_secret=self._rng.random() < 0.4,
            site_keys=self._create_site() if self._rng.random() < 0.7 else {},
        )

    def _release(
        self, service: OwnedService, files: Mapping[str, str] | None = None
    ) -> OwnedService:
        version = next(self._numbers)
        self._fleet.publish(f"t/{service.package}/{version}", files, channel="unstable")
        return replace(service, version=version)

    def _make_edit(self, file: OwnerFile, edit: str) -> OwnerFile:
        rng, service = self._rng, self._choose_service(file)
        match edit:
            case "release":
                return file.with_service(self._release(service))
            case "table":
                return file.with_service(replace(service, table=self._create_table()))
            case "secret":
                return file.with_service(replace(service, has_secret=not service.has_secret))
            case "site":
                return file.with_service(replace(service, site_keys=self._edit_site(service.site)))
            case "roles":
                roles = rng.choice((ROLES, ROLES[:1], ROLES[1:]))
                return file.with_service(replace(service, roles=roles))
            case "rename":
                renamed = replace(service, name=self._create_name(file.owner))
                return file.without_service(service.name).with_service(renamed)
            case "add or remove" if len(file.services) > 1:
                return file.without_service(service.name)
            case "add or remove":
                (package,) = set(PACKAGES) - {service.package}
                return file.with_service(self._create_service(file.owner, package))
            case "hosts":
                return self._edit_hosts(file)
            case _:
                keys = tuple(key for key in self._keys if rng.random() < 0.5)
                return replace(file, origin_keys=keys)

    def _edit_site(self, site: Mapping[str, Any]) -> dict[str, Any]:
        if not site:
            return self._create_site()
        if self._rng.random() < 0.35:
            return {}
        return {"domains": site["domains"], **self._rng.choice(ACCESS_RULES)}

    def _edit_hosts(self, file: OwnerFile) -> OwnerFile:
        first = next(iter(file.hosts))
        name = self._rng.choice([host.name for host in self._fleet.hosts if host.name != first])
        if name in file.hosts:
            return file.without_host(name)
        roles = self._rng.choice((ROLES, ROLES, ROLES[:1], ROLES[1:]))
        return replace(file, hosts={**file.hosts, name: roles})
