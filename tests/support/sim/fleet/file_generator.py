"""Generate fleet files from a seed, and edit them as a team would.

Every edit of a service gives its release, its `word` or its spec a number that no other edit has.
A running process therefore shows from which file each of its parts comes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from dataclasses import dataclass, field, replace
from itertools import count
from random import Random
from typing import Any, Final

from hart.keys.format import generate_signing_pair
from hart.toml import dumps
from stead.files.aws_roles import DISK_MIN_GIB, NUMBER_LIMITS
from tests.support.sim.fleet.aws import SERVICE_ROLES
from tests.support.sim.fleet.data_worker import LOCATION
from tests.support.sim.fleet.fleet import RING, TIMESTAMP, Fleet
from tests.support.sim.fleet.service import CRASHES, DEFAULTS, PACKAGE

SERVICES: Final = ("db", "api", "web", "cache")
SERVERS: Final = {"api": "db", "web": "api"}  # The service that each client may bind.
ROLES: Final = ("front", "back")
DEFAULT_WORD: Final = "first"
OTHER_CHANNEL: Final = "beta"
DEPOT_URL: Final = "https://depot.example.org"
# Settings that may be combined freely. `health_check_interval` holds the number of the spec.
SETTINGS: Final[Mapping[str, tuple[Any, ...]]] = {
    "bldr_url": ("https://other-depot.example.org",),
    "channel": (OTHER_CHANNEL,),
    "update_strategy": ("rolling", "at-once"),
    "update_condition": ("track-channel",),
    "binding_mode": ("relaxed",),
    "drain": (1, 2),
    "shutdown_timeout": (5,),
    "restart_after": (3,),
    "hook_timeouts": ({"init": 60},),
    "limits": ({"core": 0},),
    "jobs": ("once",),
    "new_privileges": (True,),
    "warm_up": (1,),
    "wait_for_memory": (True,),
    "share_data": (True,),
    "bundle": ("t/shop",),
}
WORKER: Final = "mail"
WORKER_FILES: Final = {
    "service.toml": f"{PACKAGE['service.toml']}[process.{WORKER}]\n",
    f"hooks/process-{WORKER}": "#!/bin/sh\nsleep 999999\n",
}
OFFICE: Final = "198.51.100.0/24"
# An isolated service that nothing binds must state `publish`.
ISOLATIONS: Final[tuple[Mapping[str, Any], ...]] = (
    {"publish": []},
    {"publish": ["any"]},
    {"isolate": False},
    {"isolate": True, "publish": []},
    {"isolate": True, "publish": ["any"]},
    {"isolate": True, "publish": [OFFICE]},
    *({"isolate": True, "publish": [], "aws_role": role} for role in SERVICE_ROLES),
)
POLICIES: Final = (
    {},
    {"max_unavailable": 2},
    {"canary": 1},
    {"deadline": "2m", "progress_deadline": "9m"},
    {"absent": "skip-after 10m", "count_warm_up": True},
    {"windows": ["daily 00:00-23:59 UTC"]},
    {"traffic_check": "errors"},
)
# These options turn a failure or a release into an operator's decision, so only good files that
# are applied without faults have them.
MANUAL_POLICIES: Final = ({"approve": True}, {"failure_budget": 1}, {"auto_rollback": False})
SCHEDULES: Final = (
    {"every": "1h", "jitter": "1m", "run_timeout": 60},
    {"cron": "0 3 * * *", "time_zone": "Europe/Berlin", "overlap": "queue"},
)
AWS_ROLE: Final = {
    "account": "123456789012",
    "iam_role": "spare",
    "instance_type": "t3.small",
    "service_roles": ["arn:aws:iam::123456789012:role/web"],
    **dict.fromkeys(NUMBER_LIMITS, 2),
    "disk_gib": DISK_MIN_GIB,
}


@dataclass(frozen=True, kw_only=True)
class ServiceFile:
    """Everything that a file says about one service."""

    name: str
    roles: tuple[str, ...]
    spec_number: int
    version: int | None = None  # None if the ident names no release, which gives version 1.
    group_name: str = "default"
    table: Mapping[str, Any] | None = None  # Its [config] table.
    keeps_note: bool = False
    has_secret: bool = False
    binds_server: bool = False
    has_leader: bool = False
    electors: tuple[str, ...] = ()  # The roles of its electors, if they are not its own.
    follows_server: str = ""  # `after` or `requires_ready`.
    mode: str = "up"  # Or "down", or "job".
    settings: Mapping[str, Any] = field(default_factory=dict)
    has_worker: bool = False
    worker_hosts: tuple[str, ...] = ()  # `run_on` names those of them that have the service.
    is_bad: bool = False  # Whether its processes crash.
    may_have_site: bool = False

    @property
    def group(self) -> str:
        return f"{self.name}.{self.group_name}"

    @property
    def site(self) -> dict[str, Any]:
        """The keys of its site. They follow from the spec's number, and so change with the spec."""
        if not self.may_have_site or self.spec_number % 3 == 2:
            return {}
        domain = f"{self.name}{self.spec_number}.example.org"
        site: dict[str, Any] = {"domains": [domain]}
        if self.settings.get("isolate") and "any" not in self.settings["publish"]:
            site["allow-from"] = [OFFICE]
            if self.spec_number % 2:
                site["password"] = True
        if self.spec_number % 2:
            return site | {"paths": ["/app"], "check-home-page": False}
        return site | {"canonical-domain": domain, "separate-data": True}

    @property
    def state(self) -> tuple[object, ...]:
        """The parts that must always start together."""
        word = (self.table or {}).get("word", DEFAULT_WORD)
        release = f"t/{self.name}/{self.version or 1}/{TIMESTAMP}"
        return release, word, self.has_secret, self.spec_number, self.group_name


@dataclass(frozen=True, kw_only=True)
class FleetFile:
    hosts: Mapping[str, tuple[str, ...]]
    services: Mapping[str, ServiceFile]
    origin_keys: tuple[str, ...] = ()
    users: tuple[str, ...] = ()
    has_alerts: bool = False
    spare_role: Mapping[str, Any] | None = None
    depot_url: str = ""
    may_have_backups: bool = False
    isolate: bool | None = None
    private_network: bool | None = None

    @property
    def is_bad(self) -> bool:
        return any(service.is_bad for service in self.services.values())

    def list_hosts(self, name: str) -> set[str]:
        return self.list_holders(self.services[name].roles if name in self.services else ())

    def list_holders(self, roles: tuple[str, ...]) -> set[str]:
        return {host for host, held in self.hosts.items() if set(held) & set(roles)}

    def build_spec_table(self, name: str) -> dict[str, Any]:
        service = self.services[name]
        pin = f"/{service.version}/{TIMESTAMP}" if service.version else ""
        table = {
            "ident": f"t/{name}{pin}",
            "group": service.group_name,
            "health_check_interval": service.spec_number,
            **service.settings,
        }
        if service.binds_server and SERVERS.get(name) in self.services:
            table["binds"] = [f"db:{self.services[SERVERS[name]].group}"]
        server = self.services.get(SERVERS.get(name, ""))
        if service.follows_server and server and set(service.roles) <= set(server.roles):
            table[service.follows_server] = [SERVERS[name]]
        if service.worker_hosts:
            hosts = self.list_hosts(name)
            table["run_on"] = {WORKER: sorted(hosts & {*service.worker_hosts} or {min(hosts)})}
        if service.has_leader:
            table["topology"] = "leader"
        if service.mode == "down":
            table["desired_state"] = "down"
        if service.mode == "job":
            table |= SCHEDULES[service.spec_number % 2]
            if table.get("update_strategy") == "rolling":  # A job has no members that take turns.
                del table["update_strategy"]
        return table

    def _build_settings(self) -> dict[str, Any]:
        settings: dict[str, Any] = {
            "origin_keys": list(self.origin_keys),
            "users": list(self.users),
        }
        if self.depot_url:
            settings |= {"depot": self.depot_url, "trusted-proxies": ["10.0.0.0/8"]}
        if self.may_have_backups and (self.users or self.depot_url):
            settings["backup-to"] = f"{LOCATION}/{len(self.users)}"
            settings["backup-at"] = "@daily" if self.depot_url else "0 * * * *"
            held_roles = {role for roles in self.hosts.values() for role in roles}
            if self.users and self.depot_url and held_roles:
                settings |= {"backup-to": "/backups", "backup-copy-role": min(held_roles)}
        if self.has_alerts:
            settings |= {"reboot-at": "@weekly", "reboot-window": f"{1 + len(self.users)}h"}
            settings["reboot-single-instances"] = bool(self.depot_url)
        if self.isolate is not None:
            settings |= {"isolate": self.isolate, "check-from-outside": self.isolate}
        if self.private_network is not None:
            settings["private-network"] = self.private_network
        settings["certificates"] = "none"  # test_sites.py has those that wait for certificates.
        return settings

    def render(self) -> str:
        document: dict[str, Any] = {
            "fleet": {"name": RING, "alerts": self.has_alerts, **self._build_settings()},
            "hosts": {host: list(roles) for host, roles in self.hosts.items()},
            "role": {role: {} for role in ROLES},
            **{name: {} for name in ("service", "config", "keep", "secret")},
        }
        if self.spare_role is not None:
            document["role"]["spare"] = dict(self.spare_role)
        for name, service in self.services.items():
            document["service"][name] = {**self.build_spec_table(name), "roles": [*service.roles]}
            document["service"][name] |= service.site
            if self.may_have_backups and service.spec_number % 5 < 2:
                is_cache = service.spec_number % 5 == 0
                document["service"][name] |= {"disposable-data": is_cache, "data-from": ""}
                # tests/stead/apply/test_shared_data.py generates the edits of real shares.
                document["service"][name]["shared-data"] = ""
            if service.has_leader and service.electors:
                document["service"][name]["electors"] = [*service.electors]
            if service.table is not None:
                document["config"][service.group] = dict(service.table)
                if service.keeps_note:
                    document["keep"][service.group] = ["note"]
            if service.has_secret:
                document["secret"][name] = {"keys": [f"{service.group}:password"], "generate": True}
                if service.spec_number % 2:
                    document["secret"][name]["roles"] = [*service.roles]
        return dumps({name: table for name, table in document.items() if table})


class FileEditor:
    """The author of a fleet's files. It also publishes the releases that they name."""

    def __init__(
        self, fleet: Fleet, rng: Random, *, has_operator: bool, uses_all_keys: bool = False
    ) -> None:
        """`has_operator` tells whether somebody approves releases."""
        self._fleet, self._rng, self._uses_all_keys = fleet, rng, uses_all_keys
        self._policies = (*POLICIES, *MANUAL_POLICIES) if has_operator else POLICIES
        self._numbers = count(100)
        self._keys = [generate_signing_pair(name, TIMESTAMP).public.text() for name in "ab"]
        self._has_leader = rng.random() < 0.5
        for name in SERVICES:
            self._publish(name, 1)
            fleet.depot.promote(f"t/{name}/1/{TIMESTAMP}", OTHER_CHANNEL)

    def _has_worker(self, name: str) -> bool:
        return self._uses_all_keys and name in SERVERS

    def _publish(self, name: str, version: int, files: Mapping[str, str] | None = None) -> None:
        defaults = DEFAULTS.replace("8080", str(8080 + SERVICES.index(name)))
        workers = WORKER_FILES if self._has_worker(name) else {}
        files = {"default.toml": defaults, **workers, **(files or {})}
        channel = "stable" if version == 1 else "unstable"
        self._fleet.publish(f"t/{name}/{version}", files, channel=channel)

    def create_file(self) -> FleetFile:
        first, second, third = (host.name for host in self._fleet.hosts)
        hosts = {first: ROLES, second: ("front",), third: ("back",)}
        names = sorted(self._rng.sample(SERVICES, self._rng.choice((2, 2, 3))))
        services = {name: self._create_service(name) for name in names}
        return self._edit_settings(
            FleetFile(hosts=hosts, services=services, may_have_backups=self._uses_all_keys)
        )

    def edit(self, file: FleetFile, *, is_bad: bool = False) -> FleetFile:
        """Return a file with a few edits. A bad one makes one service crash."""
        rng, services = self._rng, dict(file.services)
        for name in rng.sample(SERVICES, rng.randint(1, 3)):
            if name not in services:
                services[name] = self._create_service(name)
            elif len(services) > 1 and rng.random() < 0.15:
                del services[name]
            else:
                services[name] = self._edit_service(services[name])
        running = sorted(name for name, service in services.items() if service.mode == "up")
        if is_bad and running:
            name = rng.choice(running)
            services[name] = self._break_service(self._edit_spec(services[name], POLICIES))
        file = replace(file, services=services)
        return self._edit_settings(file) if rng.random() < 0.4 else file

    def repair(self, file: FleetFile) -> FleetFile:
        """Correct a bad file, and keep its other edits."""
        services = {
            name: replace(service, is_bad=False, version=None, table=self._create_table())
            if service.is_bad
            else service
            for name, service in file.services.items()
        }
        return replace(file, services=services)

    def _create_table(self) -> dict[str, Any]:
        optional = {"level": self._rng.randrange(3), "pool": {"size": self._rng.randrange(3)}}
        kept = {key: value for key, value in optional.items() if self._rng.random() < 0.5}
        return {"word": f"w{next(self._numbers)}", **kept}

    def _choose_roles(self) -> tuple[str, ...]:
        return self._rng.choice((("front",), ("back",), ROLES))

    def _create_service(self, name: str) -> ServiceFile:
        has_leader = name == "db" and self._has_leader
        service = ServiceFile(
            name=name,
            roles=ROLES if has_leader else self._choose_roles(),
            spec_number=next(self._numbers),
            has_leader=has_leader,
            binds_server=True,
            has_worker=self._has_worker(name),
            may_have_site=self._uses_all_keys and name in SERVERS,
        )
        return self._edit_service(self._edit_spec(service, self._policies))

    def _edit_spec(
        self, service: ServiceFile, policies: Sequence[Mapping[str, Any]]
    ) -> ServiceFile:
        rng = self._rng
        settings = {
            key: rng.choice(values) for key, values in SETTINGS.items() if rng.random() < 0.25
        }
        settings["update"] = {"min_healthy_time": "2s", **rng.choice(policies)}
        if self._uses_all_keys:
            settings |= rng.choice(ISOLATIONS)
        if service.has_worker:
            if rng.random() < 0.5:
                settings["instances"] = {WORKER: rng.randrange(3)}
            names = [host.name for host in self._fleet.hosts]
            service = replace(service, worker_hosts=tuple(rng.sample(names, rng.randrange(3))))
        return replace(service, spec_number=next(self._numbers), settings=settings)

    def _edit_service(self, service: ServiceFile) -> ServiceFile:
        rng = self._rng
        edits = {
            "spec": 3,
            "release": 3,
            "table": 3,
            "no table": 1,
            "unpin": 1,
            "secret": 1.5,
            "bind": 1,
            "roles": 1,
            "group": 1,
            "order": 0.7 * (service.name in SERVERS),
            "topology": 1.0 * (service.name == "db"),
            "electors": 1.0 * service.has_leader,
            "mode": 2.0 * (service.name == "cache"),
        }
        for edit in rng.choices(list(edits), list(edits.values()), k=rng.randint(1, 3)):
            service = self._make_edit(service, edit)
        return service

    def _make_edit(self, service: ServiceFile, edit: str) -> ServiceFile:
        rng = self._rng
        if edit == "spec":
            return self._edit_spec(service, self._policies)
        if edit == "release":
            self._publish(service.name, version := next(self._numbers))
            return replace(service, version=version)
        changes: dict[str, dict[str, Any]] = {
            "table": {"table": self._create_table(), "keeps_note": rng.random() < 0.2},
            "no table": {"table": None},
            "unpin": {"version": None},
            "secret": {"has_secret": not service.has_secret},
            "bind": {"binds_server": not service.binds_server},
            "roles": {"roles": self._choose_roles()},
            "group": {"group_name": "blue" if service.group_name == "default" else "default"},
            "order": {"follows_server": rng.choice(("", "after", "requires_ready"))},
            "topology": {"has_leader": not service.has_leader},
            "electors": {"electors": () if service.electors else ROLES},
            "mode": {"mode": rng.choice(("up", "up", "down", "job"))},
        }
        return replace(service, **changes[edit])

    def _break_service(self, service: ServiceFile) -> ServiceFile:
        if self._rng.random() < 0.5:
            return replace(service, is_bad=True, table={**self._create_table(), "crash": True})
        self._publish(service.name, version := next(self._numbers), CRASHES)
        return replace(service, is_bad=True, version=version)

    def _edit_settings(self, file: FleetFile) -> FleetFile:
        rng, hosts = self._rng, dict(file.hosts)
        # The first host keeps both roles, so every service has a host and every secret a reader.
        hosts[rng.choice(sorted(hosts)[1:])] = rng.choice((*[ROLES] * 2, ("front",), ("back",)))
        return replace(
            file,
            hosts=hosts,
            origin_keys=tuple(key for key in self._keys if rng.random() < 0.5),
            users=rng.choice(((), ("app",))),
            has_alerts=rng.random() < 0.3,
            spare_role=rng.choice((None, None, {}, {"aws": AWS_ROLE})),
            depot_url=rng.choice(("", DEPOT_URL)),
            isolate=rng.choice((None, False, True)) if self._uses_all_keys else None,
        )
