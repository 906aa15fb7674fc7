"""Declare a project that Stead 0.5.0 has deployed, exactly as it runs. This is a pure function.

That declaration becomes the project's first revision, which changes no process. stead.toml then
follows as an ordinary change, with its guards and its rollback.

- Each service names its running release, and all stored releases become recorded builds.
- The keys that Stead has derived become the file's. All other keys stay the user's variables.

`reports` has what each reachable host says about the project, by member ID.
"""

from __future__ import annotations

import dataclasses
from collections.abc import Collection, Iterator, Mapping
from typing import Final

from msgspec.structs import replace

from hart.config.layers import get_path
from hart.config.secret_reference import references
from hart.ident import Ident
from hart.runtime.allowed_hosts import ALLOWED_HOSTS_VARIABLES, format_allowed_hosts
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.database_url import SSL_MODE_PATH, URL_PATH
from hart.runtime.server_login import TABLE
from stead.files.fleet_file import FleetFile, SecretKey
from stead.files.project_translation import WEB_ROLE, get_server_role
from stead.hosts.login import Login
from stead.plan.build_records import Records
from stead.plan.configuration import build_reference, read_config
from stead.plan.declaration import name_selector
from stead.plan.implied.database_logins import name_login_secret
from stead.plan.implied.inputs import KeyPath
from stead.plan.implied.project_listeners import LOOPBACK
from stead.plan.ring_state import RingState
from steadlib.errors import ConflictError, UnavailableError
from supervisor.fleet.conversion_messages import RecordedProject
from supervisor.fleet.core.declaration import (
    ConfigScope,
    Declaration,
    DeclaredData,
    DeclaredHost,
    DeclaredService,
    DeclaredSite,
    Protection,
    parse_spec,
)
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owners import format_command, name_application
from supervisor.fleet.core.project_record import Record, pick_newest_record
from supervisor.model.groups.web_table import WEB_KEY
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import NETWORKS_KEY, PASSWORD_KEY, get_rules
from supervisor.model.spec.spec import Bind, DesiredState, ServiceSpec

URL_KEY: Final = ".".join(URL_PATH)
SERVER_PATHS: Final = (
    ("clients",),
    *((server.listen_key,) for server in BACKING_SERVICES.values()),
    *((TABLE, key) for key in ("user", "database", "login", "literal")),
)


def pick_newest_report(reports: Mapping[str, RecordedProject]) -> RecordedProject:
    record = pick_newest_record([report.record for report in reports.values()])
    return next(report for report in reports.values() if report.record is record)


class Conversion:
    """The conversion of the project that `fleet` translates."""

    def __init__(
        self, fleet: FleetFile, state: RingState, reports: Mapping[str, RecordedProject]
    ) -> None:
        self._fleet, self._state = fleet, state
        self._application = name_application(fleet.owner)
        self.record: Record = pick_newest_report(reports).record
        self._history = pick_newest_report(reports).entries
        members = (member for member in self.record.hosts.values() if not member.departed)
        self._entries = {item.member_id: Login.parse(item.login).to_entry() for item in members}
        self._reports = {key: item for key, item in reports.items() if key in self._entries}
        data_host = self.record.hosts.get(self.record.data_host)
        is_lost = data_host is not None and data_host.member_id not in self._reports
        self._lost_data_host = data_host if is_lost else None
        self._has_generated_url = any(item.has_generated_url for item in self._reports.values())

    # --- Refusals

    def check(self, *, is_restore: bool, may_leave_data: bool, known_generation: int = 0) -> None:
        """Raise an error if the project cannot be converted without a loss.

        `known_generation` is that of the data to which this machine has last deployed.
        """
        record, up = self.record, format_command(self._fleet.owner, "up")
        if record.deployments and (
            (name := Ident.parse(record.deployments[-1].release).origin) != self._fleet.origin
        ):
            advice = f"set another name in {self._fleet.source}"
            raise ConflictError(self._application, f"belongs to the project {name}", next=advice)
        if command := record.unfinished_restore or record.restoring:
            cause = "has an unfinished restore, which only Stead 0.5.0 can finish"
            raise ConflictError(self._application, cause, next=f"with that version, run {command}")
        for member_id, entry in self._entries.items():
            if self._state.is_reachable(member_id) and member_id not in self._reports:
                cause = f"still runs {self._application}, and is needed to convert it"
                advice = f"list it in {self._fleet.source}, run {up}, and remove it afterwards"
                raise ConflictError(entry, cause, next=advice)
        if any(report.has_open_rollout for report in self._reports.values()):
            advice = (
                f"wait for it, or run stead rollout resume or rollback on a host; then run {up}"
            )
            raise ConflictError(self._application, "has an unfinished rollout", next=advice)
        generations = [
            known_generation,
            *(item.newer_generation for item in self._reports.values()),
        ]
        if record.deployments and max(generations) > record.generation and not may_leave_data:
            raise ConflictError(
                self._application,
                "was restored on other hosts, so these have outdated data",
                next=f"correct the hosts in {self._fleet.source}; or, to continue with this data: "
                f"{up} --leave-data",
            )
        is_move = self._lost_data_host is None and self._fleet.hosts.keys() != set(
            self._entries.values()
        )
        if is_restore and is_move:
            advice = f"run {up} with its present hosts, which converts it, and restore afterwards"
            raise ConflictError(self._application, "was deployed by Stead 0.5.0", next=advice)
        if (data_host := self._lost_data_host) and not (is_restore or may_leave_data):
            restore = format_command(self._fleet.owner, "restore")
            raise UnavailableError(
                data_host.login,
                f"has the data of {self._application}, but cannot be reached",
                next=f"start it and list it in {self._fleet.source}; or, if it is lost: {restore}",
            )

    # --- Services

    def list_specs(self) -> dict[str, ServiceSpec]:
        """Return the spec of each service. Raise ConflictError if its hosts disagree."""
        specs: dict[str, ServiceSpec] = {}
        reports = self._reports.values()
        unstarted = {name for item in reports for name in item.specs if name not in item.releases}
        for member_id, report in sorted(self._reports.items()):
            for name, text in report.specs.items():
                spec = dataclasses.replace(parse_spec(text), other={})
                release = self._find_recorded_release(name)
                if name not in unstarted:
                    release = report.releases[name]
                if release:
                    spec = dataclasses.replace(spec, ident=Ident.parse(release))
                if specs.setdefault(name, spec) != spec:
                    raise ConflictError(
                        f"service {name}",
                        f"has another release or other settings on {self._entries[member_id]} than "
                        "on another host",
                        next="compare them with stead svc status on both hosts, and make them "
                        "equal with stead svc load --force",
                    )
        if self._application not in specs:
            specs[self._application] = self._build_stopped_spec()
        return specs | self._build_lost_specs(specs)

    def _find_recorded_release(self, service: str) -> str:
        if service != self._application:
            return self.record.servers.get(service.removeprefix(f"{self._application}-"), "")
        states, deployments = self.record.states, self.record.deployments
        if states:  # After a rollback, this is not the newest deployment.
            return states[-1].deployment.release
        return deployments[-1].release if deployments else ""

    def _build_stopped_spec(self) -> ServiceSpec:
        """Return the application after `stead down`, with which Stead 0.5.0 has unloaded it."""
        release = self._find_recorded_release(self._application)
        names = {
            name for entry in self._history if entry.release == release for name in entry.binds
        }
        kinds = sorted(names & BACKING_SERVICES.keys())
        return ServiceSpec(
            ident=Ident.parse(release or f"{self._fleet.origin}/{self._application}"),
            instance=self._application,
            isolate=self.record.is_isolated,
            binds=tuple(Bind.parse(f"{kind}:{self._application}-{kind}.default") for kind in kinds),
            desired=DesiredState.DOWN,
        )

    def _build_lost_specs(self, loaded: Mapping[str, ServiceSpec]) -> dict[str, ServiceSpec]:
        """Return the servers of a lost data host, so that no later command starts them empty."""
        is_isolated, specs = self._is_isolated(loaded), {}
        for kind in BACKING_SERVICES if self._lost_data_host else ():
            name = f"{self._application}-{kind}"
            facts = self._state.get_group(f"{name}.default")
            if name not in loaded and (facts.members or kind in self.record.servers):
                ident = self.record.servers.get(kind) or f"{self._fleet.origin}/{kind}"
                specs[name] = ServiceSpec(
                    ident=Ident.parse(ident), instance=name, isolate=is_isolated
                )
        return specs

    @property
    def is_isolated(self) -> bool:
        return self._is_isolated(self.list_specs())

    def _is_isolated(self, specs: Mapping[str, ServiceSpec]) -> bool:
        return specs[self._application].isolate

    def _list_lost_servers(self) -> list[str]:
        loaded = {name for report in self._reports.values() for name in report.specs}
        return sorted(self.list_specs().keys() - loaded - {self._application})

    def list_releases(self) -> list[str]:
        """Return the releases that run, and then the earlier ones, newest first."""
        running = (str(spec.ident) for spec in self.list_specs().values() if spec.ident.is_full)
        earlier = (deployment.release for deployment in reversed(self.record.deployments))
        return list(dict.fromkeys([*running, *earlier]))

    def _get_role(self, service: str) -> str:
        kind = service.removeprefix(f"{self._application}-")
        return get_server_role(kind) if kind in BACKING_SERVICES else WEB_ROLE

    def _list_roles(self, member_id: str) -> tuple[str, ...]:
        loaded = list(self._reports[member_id].specs) if member_id in self._reports else []
        if self._lost_data_host and self._lost_data_host.member_id == member_id:
            loaded = self._list_lost_servers()
        return tuple(dict.fromkeys([WEB_ROLE, *map(self._get_role, sorted(loaded))]))

    # --- The keys that Stead has derived

    def list_shared_passwords(self) -> Iterator[tuple[SecretKey, SecretKey]]:
        """Yield the application's and the server's key of each generated database password."""
        for kind, server in BACKING_SERVICES.items():
            keys = (
                SecretKey(f"{self._application}.default", f"{kind}.password", roles=()),
                SecretKey(f"{self._application}-{kind}.default", server.password_key, roles=()),
            )
            if server.password_key and all(map(self._is_first_version, keys)):
                yield keys

    def _name_shared_passwords(self, services: Collection[str]) -> dict[str, str]:
        """Return the secret of each GROUP:KEY, so that the loss of a host can rotate it."""
        names: dict[str, str] = {}
        for client_key, server_key in self.list_shared_passwords():
            if server_key.group.partition(".")[0] in services:
                name = name_login_secret(self._application, client_key.key.partition(".")[0])
                names |= dict.fromkeys((str(client_key), str(server_key)), name)
        return names

    def _is_first_version(self, key: SecretKey) -> bool:
        """Return whether a key has the value that Stead has stored. A user's is versioned."""
        config = read_config(self._state.get_group(key.group))
        return bool(get_path(config, key.key.split(".")) == build_reference(key))

    def _build_scope(self, service: str) -> ConfigScope:
        group = f"{service}.default"
        config = read_config(self._state.get_group(group))
        passwords = (key for keys in self.list_shared_passwords() for key in keys)
        secret_keys = {key.key for key in passwords if key.group == group}
        paths: list[KeyPath] = list(SERVER_PATHS)
        if service == self._application:
            paths = list(self._list_application_paths(config))
            if self._has_generated_url:
                secret_keys.add(URL_KEY)
        stored = (path for path in set(paths) if get_path(config, path) is not None)
        return ConfigScope(
            secret_keys=tuple(sorted(secret_keys)),
            implied_keys=tuple(sorted(set(stored).difference(references(config)))),
        )

    def _list_application_paths(self, config: Mapping[str, object]) -> Iterator[KeyPath]:
        yield WEB_KEY, "domains"
        if config.get("host") == LOOPBACK and self._read_domains():
            yield ("host",)
        if self._has_generated_url and get_path(config, SSL_MODE_PATH) == "disable":
            yield SSL_MODE_PATH
        for name in ALLOWED_HOSTS_VARIABLES:
            if get_path(config, ("env", name)) == format_allowed_hosts(self._read_domains()):
                yield "env", name

    def _read_domains(self) -> tuple[str, ...]:
        config = read_config(self._state.get_group(f"{self._application}.default"))
        return tuple(get_path(config, (WEB_KEY, "domains")) or ())

    # --- The declaration

    def declare(self, records: Records, needs: Mapping[str, PackageNeeds]) -> Declaration:
        specs, record = self.list_specs(), self.record
        services = {
            name: DeclaredService(spec.render(), (self._get_role(name),))
            for name, spec in sorted(specs.items())
        }
        secret_names = self._name_shared_passwords(services.keys())
        departed = {item.member_id: item.login for item in record.hosts.values() if item.departed}
        unstopped = map(Login.parse, (*departed.values(), *record.abandoned))
        declaration = Declaration(
            owner=self._fleet.owner,
            may_skip_turns=True,
            selector=name_selector(self._fleet),
            services=services,
            hosts={
                entry: DeclaredHost(self._list_roles(member_id), member_id)
                for member_id, entry in self._entries.items()
            },
            origin_keys=tuple(key.text for key in records.keys.values()),
            deployers={name: key.owner for name, key in records.keys.items()},
            builds=records.builds,
            protection=self._build_protection(specs),
            checks_from_outside=record.checks_from_outside,
            needs={name: item.without_literals() for name, item in sorted(needs.items())},
            config_scopes={f"{name}.default": self._build_scope(name) for name in services},
            secret_names=secret_names,
            implied_secrets=tuple(sorted(set(secret_names.values()))),
            reader_roles={f"{name}.default": item.roles for name, item in services.items()},
            former_hosts=tuple(sorted(filter(None, {*departed, *record.hosts_to_expel}))),
            unstopped_hosts=tuple(sorted(login.to_entry() for login in unstopped)),
            data={name: DeclaredData(is_on_lost_host=True) for name in self._list_lost_servers()},
        )
        data = declaration.data | self._build_data()
        return replace(declaration, sites=self._build_sites(), data=data)

    def _build_protection(self, specs: Mapping[str, ServiceSpec]) -> Protection:
        is_isolated = self._is_isolated(specs)
        linked = self._state.get_group(NETWORK_GROUP).members
        return Protection(
            is_default=is_isolated,
            isolate=is_isolated,
            private_network=self._entries.keys() <= set(linked),
        )

    def _build_sites(self) -> dict[str, DeclaredSite]:
        rules = get_rules(read_config(self._state.get_group(PROXY_GROUP)), self._application)
        site = DeclaredSite(
            domains=self._read_domains(),
            is_restricted=bool(rules.get(PASSWORD_KEY) or rules.get(NETWORKS_KEY)),
            has_password=bool(rules.get(PASSWORD_KEY)),
            allowed_networks=tuple(rules.get(NETWORKS_KEY) or ()),
        )
        return {self._application: site} if site.domains else {}

    def _build_data(self) -> dict[str, DeclaredData]:
        """Return the data settings. The record lacks `separate-data`, so the file decides."""
        is_disposable = self.record.has_disposable_data
        is_separate = self._fleet.services[self._application].data.is_separate and not is_disposable
        return {
            self._application: DeclaredData(is_disposable=is_disposable, is_separate=is_separate)
        }
