"""Parse a fleet file, which extends the host file with hosts, roles and secrets.

    [fleet]                  Settings for the whole fleet, such as its name.
    [hosts]                  "root@web1" = ["app"] gives a host its roles.
    [role.app]               A role that hosts may claim themselves, such as AWS instances.
    [service.shop]           A spec, with its `roles`, and an `ident` or a `plan` to build.
    [config."shop.default"]  The configuration of a service group.
    [keep]                   The configuration keys whose stored values an apply leaves alone.
    [secret.db]              One value, which is stored under each GROUP:KEY in its `keys`.
    [environments.staging]   Overrides for all of the above.

A *host file* configures a single host, and has no hosts, roles or [secret] tables. `Fields` wraps a
TOML table with typed getters, and its `subject` names the table in errors.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final, Self

from msgspec import Struct
from msgspec.structs import replace

from hart.config.layers import get_path
from hart.ident import ORIGIN, Ident
from hart.keys.format import PublicSigningKey, parse_key
from hart.toml import dumps, loads
from stead.environments import PRODUCTION
from stead.files.aws_roles import (
    AWS_KEYS,
    FLEET_AWS_KEYS,
    AwsRole,
    AwsSettings,
    parse_aws_role,
    parse_aws_settings,
)
from stead.files.backup_and_data_settings import (
    BACKUP_KEYS,
    DATA_KEYS,
    BackupEntry,
    DataEntry,
    name_backups,
    parse_backups,
    parse_data,
)
from stead.files.combined_errors import refuse_all
from stead.files.environment_tables import select_environment
from stead.files.inherited_addresses import KeyPath, list_inherited_addresses
from stead.files.plan_source import PlanSource, parse_plan
from stead.files.reboot_settings import REBOOT_KEYS, parse_reboots
from stead.files.sites import (
    SITE_KEYS,
    SiteEntry,
    add_proxy,
    add_traffic_checks,
    check_claims,
    parse_site,
)
from stead.hosts.login import Login
from stead.hosts.ring_settings import parse_addresses, parse_operator_lines
from stead.hosts.site_settings import parse_authority, parse_trusted_proxies
from steadlib.cli.file_arguments import read_argument_text, read_host_file
from steadlib.errors import FormatError, LimitError, NotFoundError, SteadError
from steadlib.fields import Fields
from steadlib.limits import (
    GROUP_CONFIG_MAX,
    HOST_FILE_MAX,
    KEY_TEXT_MAX,
    ROLLOUT_ROSTER_MAX,
    SERVICES_MAX,
    TRUST_MAX,
)
from steadlib.spelling import did_you_mean, find_nearest
from supervisor.fleet.core.backup_rules import is_key_group
from supervisor.fleet.core.declaration import (
    DeclaredReboots,
)
from supervisor.fleet.core.depot_access import DEPOT_ROLE
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.model.host_file.host_plan import (
    DesiredHost,
    get_subtables,
    parse_group,
    parse_tables,
)
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.secrets.versions import name_version
from supervisor.model.secrets.webhook import SECRETS_GROUP, SIGNING_SECRET_NAME, URL_SECRET_NAME
from supervisor.model.spec.spec import (
    SPEC_KEYS,
    ServiceGroup,
    ServiceSpec,
    Topology,
    validate_service_name,
)
from supervisor.model.spec.update_policy import POLICY_KEYS

TABLES: Final = ("fleet", "hosts", "role", "service", "config", "keep", "secret")
FLEET_KEYS: Final = (
    *("name", "origin", "depot", "builder", "origin_keys", "users", "alerts", "aws"),
    *("isolate", "private-network", "certificates", "certificates-trust", "trusted-proxies"),
    *("check-from-outside", "addresses", "operators"),
    "public-packages",
    *BACKUP_KEYS,
    *REBOOT_KEYS,
)
# The keys of a [service] table that only a fleet file has. The others make up the service's spec.
PLACEMENT_KEYS: Final = ("plan", "roles", "electors", *SITE_KEYS, *DATA_KEYS)
LOCAL_HOST: Final = "localhost"
LOCAL_RING: Final = "local"  # The name of a fleet on this machine whose file has none.
LOCAL_STATE_DIR: Final = ".stead"
UNBUILT_VERSION: Final = "unbuilt"
RESERVED_ORIGINS: Final = ("stead", "included")
NAME: Final = re.compile(r"[A-Za-z0-9_][A-Za-z0-9_-]{0,62}")
# These patterns match `deploy@app1.example.org:22`, `db.password` and a URL without credentials.
HOST: Final = re.compile(r"((\w[\w.@-]*)?@)?[\w\[][\w.:\]-]*")
SECRET_KEY: Final = re.compile(r"[A-Za-z0-9_-]+(\.[A-Za-z0-9_-]+)*")
DEPOT_URL: Final = re.compile(r"https?://[^\s@/]+(/\S*)?")
FILE_BYTES_MAX: Final = SERVICES_MAX * GROUP_CONFIG_MAX  # A host file may be a far larger backup.
LISTED_HOSTS_MAX: Final = ROLLOUT_ROSTER_MAX  # More do not fit into the declaration.
FLEET_TABLE: Final = re.compile(rb"(?m)^\[(?:fleet|hosts|role|environments)[.\]]")


class ServiceEntry(Struct, frozen=True, kw_only=True):
    spec: ServiceSpec
    roles: tuple[str, ...]
    electors: tuple[str, ...] = ()  # The roles whose hosts vote. Empty leaves the electorate alone.
    site: SiteEntry = SiteEntry()
    data: DataEntry = DataEntry()
    states_electors: bool = False  # Whether it has `electors`, instead of the default.
    states_isolation: bool = False  # Whether it has its own `isolate`, instead of the fleet's.
    states_jobs: bool = False  # Whether it has `jobs`, instead of the default.
    states_batch_size: bool = False  # Whether it has `max_unavailable`.
    states_publish: bool = False  # An empty `publish` says that its ports are meant to be closed.


class SecretKey(Struct, frozen=True):
    """A place where a secret is stored, and the roles that may read it there."""

    group: str
    key: str
    roles: tuple[str, ...]
    version: int = 0  # plan/secrets/versions.py chooses it.

    def __str__(self) -> str:
        return f"{self.group}:{self.key}"

    @property
    def stored_name(self) -> str:
        return name_version(self.key, self.version)

    @property
    def is_configured(self) -> bool:
        """Whether a configuration refers to it. The supervisor itself reads the others."""
        return self.group != SECRETS_GROUP and not is_key_group(self.group)


class SecretEntry(Struct, frozen=True, kw_only=True):
    keys: tuple[SecretKey, ...]
    is_generated: bool = False
    is_for_backups: bool = False  # Its value belongs to one key or location, which its key names.
    overwritten: tuple[str, ...] = ()  # The keys, as GROUP:KEY, whose present value is unrelated.


class FleetFile(Struct, frozen=True, kw_only=True):
    """A parsed fleet file, which `source` names in messages. See also completed_fleet.py."""

    source: str
    path: Path
    environment: str = PRODUCTION
    owner: str = FLEET_FILE  # It is another one if the file is the translation of a project.
    name: str  # The ring's name, or "" if the file fits any ring.
    origin: str = ""  # The origin of the packages that are built from plans.
    builder: str = ""  # The login of the machine that builds them, if the file chooses one.
    plans: dict[str, PlanSource] = {}  # By service. Until it is built, its ident is a placeholder.
    depot_url: str
    has_public_packages: bool = False  # Whether anyone may download builds from an outside depot.
    origin_keys: tuple[str, ...]  # The texts of the keys.
    users: tuple[str, ...]
    isolate: bool | None = None  # plan/isolation_defaults.py has the defaults of these two.
    private_network: bool | None = None
    certificates: str = ""  # The certificate authority (CA), if the file names one.
    trusted_cas: str = ""  # The certificates that verify the server of that CA.
    trusted_proxies: tuple[str, ...] | None = None
    checks_from_outside: bool = True
    addresses: dict[str, str] = {}  # The ring address of a host, by the label of its login.
    operators: OperatorList | None = None  # The ring's lock, or None to leave it as it is.
    backups: BackupEntry = BackupEntry()
    reboots: DeclaredReboots = DeclaredReboots()
    hosts: dict[str, tuple[str, ...]]  # The roles of each host.
    unstopped_hosts: tuple[str, ...] | None = None  # None keeps those of the declaration.
    roles: dict[str, dict[str, object]]  # The [role] tables.
    aws_roles: dict[str, AwsRole]
    aws: AwsSettings | None = None  # None if [fleet] has no such table.
    services: dict[str, ServiceEntry]
    secrets: dict[str, SecretEntry]  # These include the webhook for alerts.
    desired: DesiredHost  # The specs, [config] and [keep], as a host file would have them.
    inherited_addresses: tuple[KeyPath, ...] = ()  # The keys that have production's address.

    @property
    def directory(self) -> Path:
        return self.path.parent

    @property
    def ssh_hosts(self) -> list[str]:
        return [host for host in self.hosts if "@" in host]

    @property
    def domains(self) -> list[str]:
        sites = (service.site for service in self.services.values())
        return list(dict.fromkeys(domain for site in sites for domain in site.domains))

    @property
    def proxy_roles(self) -> tuple[str, ...]:
        """The roles whose hosts need the reverse proxy, which a project does not declare."""
        if (proxy := self.services.get(WEB_SERVER)) is not None:
            return proxy.roles if str(proxy.spec.service_group) == PROXY_GROUP else ()
        sites = (service for service in self.services.values() if service.site.domains)
        return tuple(sorted({role for service in sites for role in service.roles}))

    @property
    def secret_keys(self) -> list[SecretKey]:
        return [key for secret in self.secrets.values() for key in secret.keys]

    @property
    def reader_roles(self) -> dict[str, tuple[str, ...]]:
        """The roles that read each group's secrets. The default is the roles of its service."""
        roles = {str(entry.spec.service_group): entry.roles for entry in self.services.values()}
        if self.proxy_roles:
            roles[PROXY_GROUP] = self.proxy_roles
        roles |= {key.group: key.roles for key in self.secret_keys}
        return dict(sorted(roles.items()))

    @property
    def backup_name(self) -> str:
        return name_backups(self.name, self.owner)

    def name_table(self, table: str) -> str:
        """Return the table in which this environment sets the keys of a top-level table."""
        is_top_level = self.environment == PRODUCTION
        if self.owner != FLEET_FILE:  # An environment has all of its keys in one table.
            return "" if is_top_level else f"environments.{self.environment}"
        return table if is_top_level else f"environments.{self.environment}.{table}"

    def list_own_paths(self) -> list[Path]:
        """Return the paths beside the file that are no sources, although a plan may cover them."""
        tables = (path for path in self.directory.glob("*.toml") if _has_hosts_table(path))
        return [self.path, self.directory / LOCAL_STATE_DIR, *tables]

    def as_translation(self, source: str, environment: str) -> Self:
        """Return the file as that of a project, whose messages name the project's own file."""
        return replace(self, source=source, environment=environment)

    def with_releases(self, idents: Mapping[str, Ident]) -> Self:
        """Return the file with the releases that the plans of these services have become."""
        specs = {}
        for name, ident in idents.items():
            spec, instance = self.services[name].spec, name if name != ident.name else None
            specs[name] = dataclasses.replace(spec, ident=ident, instance=instance)
        return self.with_specs(specs)

    def with_specs(self, specs: Mapping[str, ServiceSpec]) -> Self:
        services = {
            name: replace(service, spec=specs.get(name, service.spec))
            for name, service in self.services.items()
        }
        desired = replace(self.desired, services={**self.desired.services, **specs})
        return replace(self, services=services, desired=desired)

    def list_hosts(self, roles: Collection[str]) -> list[str]:
        """Return the listed hosts that have any of the roles."""
        return [host for host, held in self.hosts.items() if not set(held).isdisjoint(roles)]


def _has_hosts_table(path: Path) -> bool:
    """Return whether a file is another fleet file, such as that of staging."""
    if path.name == "default.toml":  # These are the settings of a plan in the same directory.
        return False
    with suppress(OSError):
        return re.search(rb"(?m)^\[hosts\]", path.read_bytes()) is not None
    return False


def make_unbuilt_ident(origin: str, package: str) -> Ident:
    """Return the placeholder for a release that has yet to be built. No depot has it."""
    return Ident(origin, package, UNBUILT_VERSION, "99991231235959")


def is_fleet_file(document: Mapping[str, Any]) -> bool:
    """Return whether a document is a fleet file, as opposed to a host file."""
    services = document.get("service")
    tables = services.values() if isinstance(services, Mapping) else ()
    has_roles = any(
        isinstance(table, Mapping) and table.keys() & {"roles", "plan"} for table in tables
    )
    return has_roles or not document.keys().isdisjoint(("fleet", "hosts", "role", "environments"))


def find_depot_host(fleet: FleetFile) -> str:
    """Return the host on which Stead runs the depot, or "" if there is none."""
    hosts = [] if fleet.depot_url else fleet.list_hosts([DEPOT_ROLE])
    if hosts and (len(hosts) > 1 or hosts[0] not in fleet.ssh_hosts):
        raise FormatError(
            f"{fleet.source} [hosts] {hosts[-1]}",
            f"cannot have the role {DEPOT_ROLE}",
            next="give that role to one host that is listed as USER@HOST",
        )
    return hosts[0] if hosts else ""


def name_source(file: str) -> str:
    return "standard input" if file == "-" else file


def read_document(file: str) -> dict[str, Any]:
    """Read the TOML of a host file or a fleet file. `-` is standard input."""
    try:
        data = read_host_file(file)
    except NotFoundError as error:
        error.next = (
            "change to the file's directory; docs/tutorials/fleet.md shows how to write one"
        )
        raise
    if len(data) > FILE_BYTES_MAX and FLEET_TABLE.search(data):  # Parsing it would take minutes.
        cause = f"is larger than {FILE_BYTES_MAX} bytes, the limit for a fleet file"
        raise LimitError(name_source(file), cause, next="move the large values into the packages")
    return loads(data, thing=name_source(file), limit=HOST_FILE_MAX)


def parse_fleet_file(
    document: Mapping[str, Any], file: str, environment: str = PRODUCTION, owner: str = FLEET_FILE
) -> FleetFile:
    """Parse an environment and read its key files, or raise an InputError that names the place."""
    source, path = name_source(file), Path(file).absolute()
    require_known_keys(Fields(document, source), (*TABLES, "environments"))
    whole_file, inherited_addresses = Fields(document, source), tuple[KeyPath, ...]()
    document = select_environment(whole_file, environment)
    if environment != PRODUCTION:
        overrides = whole_file.subtable("environments").subtable(environment)
        inherited_addresses = list_inherited_addresses(
            whole_file.subtable("config").table, overrides.subtable("config").table
        )
        source = f"{source}:{validate_name(environment, source)}"
    top = Fields(document, source)
    require_known_keys(top, TABLES)
    settings = top.subtable("fleet")
    require_known_keys(settings, FLEET_KEYS)
    # `domains` imply a reverse proxy as a further service, and a check of each site's traffic.
    tables = get_subtables(document, "service", source)
    document["service"] = add_traffic_checks(
        add_proxy(tables, source) if owner == FLEET_FILE else tables
    )
    plans = parse_plans(document, source, path.parent)
    origin = parse_origin(settings) if plans else ""
    desired, services = parse_services(document, source, origin)
    hosts = parse_hosts(top.subtable("hosts"))
    roles = {name: dict(table.table) for name, table in read_tables(top, "role", ["aws"])}
    secrets = parse_alerts(settings, {*roles}.union(*hosts.values()))
    variables = set(map(to_variable, secrets))
    group_roles = {str(entry.spec.service_group): entry.roles for entry in services.values()}
    for name, table in read_tables(top, "secret", ["keys", "generate", "roles"]):
        if to_variable(name) in variables:
            raise FormatError(table.subject, "has the name of another secret", next="rename it")
        variables.add(to_variable(name))
        secrets[name] = parse_secret(table, group_roles)
    aws = read_aws_settings(settings)
    fleet = FleetFile(
        source=source,
        path=path,
        environment=environment,
        owner=owner,
        name=settings.text("name", ""),
        origin=origin,
        builder=settings.text("builder", ""),
        plans=plans,
        depot_url=settings.text("depot", ""),
        has_public_packages=settings.flag("public-packages", default=False),
        origin_keys=tuple(
            read_origin_key(entry, Path(file).parent, settings.subject)
            for entry in settings.texts("origin_keys", ())
        ),
        users=read_names(settings, "users"),
        isolate=settings.flag("isolate", default=None),
        private_network=settings.flag("private-network", default=None),
        certificates=parse_authority(settings, ""),
        trusted_cas=read_trusted_cas(settings, path.parent),
        trusted_proxies=parse_trusted_proxies(settings),
        checks_from_outside=settings.flag("check-from-outside", default=True),
        addresses=parse_addresses(settings),
        # A laptop's environment inherits the operators, but has only one user.
        operators=None if LOCAL_HOST in hosts else parse_operator_lines(settings),
        backups=parse_backups(settings, owner),
        reboots=parse_reboots(settings),
        hosts=hosts,
        roles=roles,
        aws_roles=parse_aws_roles(top, settings.text("name", ""), aws),
        aws=aws,
        services=services,
        secrets=secrets,
        desired=desired,
        inherited_addresses=inherited_addresses,
    )
    if fleet.depot_url and not DEPOT_URL.fullmatch(fleet.depot_url):
        raise settings.build_type_error("depot", "a URL such as https://depot.example.org")
    if "name" in settings and not fleet.name:  # This would disable the check for the wrong ring.
        raise settings.build_type_error("name", "the name of a ring")
    if fleet.builder:
        Login.parse(fleet.builder)
    refuse_all([*find_large_tables(fleet), *find_role_errors(fleet), *find_key_errors(fleet)])
    check_sites(fleet)
    check_passwords(fleet, top.subtable("service"))
    check_addresses(fleet)
    return fleet


def to_variable(secret_name: str) -> str:
    """Return the environment variable that can supply a secret's value."""
    return f"STEAD_SECRET_{secret_name.upper().replace('-', '_')}"


def require_known_keys(table: Fields, known: Collection[str], page: str = "fleet-file.md") -> None:
    for key in table.table:
        if key not in known:
            suggestion = did_you_mean(key, known)
            # An option of rollouts, or a typo of one, belongs in the table `update`.
            nearest = find_nearest(key, {*known, *POLICY_KEYS}) if key not in POLICY_KEYS else key
            if "update" in known and nearest and nearest not in known:
                suggestion = f"; did you mean update.{nearest}?"
            raise FormatError(
                table.subject,
                f"unknown key {key!r}{suggestion}",
                next=f"use the keys in docs/reference/{page}",
            )


def validate_name(name: str, subject: str) -> str:
    if not NAME.fullmatch(name):
        raise FormatError(
            subject, f"{name!r} is not a valid name", next="use up to 63 letters, digits, - and _"
        )
    return name


def read_names(table: Fields, key: str) -> tuple[str, ...]:
    return tuple(sorted({validate_name(name, table.subject) for name in table.texts(key, ())}))


def read_tables(top: Fields, section: str, known: Collection[str]) -> Iterator[tuple[str, Fields]]:
    for name, value in top.subtable(section).table.items():
        table = Fields(value, f"{top.subject} [{section}.{name}]")
        require_known_keys(table, known)
        yield validate_name(name, table.subject), table


def read_aws_settings(settings: Fields) -> AwsSettings | None:
    if "aws" not in settings:
        return None
    table = Fields(settings.table["aws"], f"{settings.subject} aws")
    require_known_keys(table, FLEET_AWS_KEYS)
    return parse_aws_settings(table)


def parse_aws_roles(top: Fields, ring: str, aws: AwsSettings | None) -> dict[str, AwsRole]:
    roles: dict[str, AwsRole] = {}
    for name, role in read_tables(top, "role", ["aws"]):
        if "aws" not in role:
            continue
        table = Fields(role.table["aws"], f"{role.subject} aws")
        require_known_keys(table, AWS_KEYS)
        if name == DEPOT_ROLE:
            advice = "remove the role; stead apply gives the stack a depot"
            raise FormatError(table.subject, "cannot run the built-in depot", next=advice)
        roles[name] = parse_aws_role(name, table, ring, roles, aws.account if aws else "")
    return roles


def parse_hosts(table: Fields) -> dict[str, tuple[str, ...]]:
    if len(table.table) > LISTED_HOSTS_MAX:
        raise LimitError(
            table.subject,
            f"has {len(table.table)} hosts, but the limit is {LISTED_HOSTS_MAX}",
            next="list fewer hosts, and start the others with stead sup run --role ROLE",
        )
    for host, roles in table.table.items():
        # TOML reads a name with dots as nested tables unless it is quoted.
        if isinstance(roles, Mapping) or not HOST.fullmatch(host):
            raise FormatError(
                table.subject,
                f"{host!r} is not a host with a list of roles",
                next='write it with quotes, as in "deploy@app1.example.org" = ["web"]',
            )
    return {host: read_names(table, host) for host in table.table}


def parse_plans(document: Mapping[str, Any], source: str, base: Path) -> dict[str, PlanSource]:
    plans = {}
    for name, values in get_subtables(document, "service", source).items():
        table = Fields(values, f"{source} [service.{name}]")
        if "plan" not in table:
            continue
        for key in ("ident", "bldr_url", "channel"):
            if key in table:
                cause = f"has both plan and {key}, but a plan's sources determine its release"
                raise FormatError(table.subject, cause, next="remove one of them")
        plans[name] = parse_plan(table.text("plan"), base, table.subject)
    return plans


def parse_origin(settings: Fields) -> str:
    origin = settings.text("origin", settings.text("name", "").lower())
    if not ORIGIN.fullmatch(origin) or origin in RESERVED_ORIGINS:
        raise FormatError(
            settings.subject,
            f"needs an origin for the packages of its plans, which {origin!r} cannot be",
            next='set name or origin to lowercase letters, digits, - and _, as in name = "shop"',
        )
    return origin


def parse_services(
    document: Mapping[str, Any], source: str, origin: str
) -> tuple[DesiredHost, dict[str, ServiceEntry]]:
    """Return the specs and configurations as a host file has them, and each service's entry."""
    tables, spec_tables = {}, {}
    known_keys = {*SPEC_KEYS, *PLACEMENT_KEYS} - {"private_network"}  # That follows from [fleet].
    for name, values in get_subtables(document, "service", source).items():
        tables[name] = Fields(values, f"{source} [service.{name}]")
        require_known_keys(tables[name], known_keys, "spec-file.md")
        spec_tables[name] = {key: values[key] for key in values if key not in PLACEMENT_KEYS}
        if "plan" in values:
            spec_tables[name]["ident"] = str(
                make_unbuilt_ident(origin, validate_service_name(name))
            )
    config_tables = {name: document.get(name, {}) for name in ("config", "keep")}
    desired = parse_tables({"service": spec_tables, **config_tables}, source)
    services = {}
    for name, table in tables.items():
        spec = desired.services[name]
        roles, electors = read_names(table, "roles"), read_names(table, "electors")
        if not roles:
            raise FormatError(table.subject, "has no roles", next='add one, as in roles = ["web"]')
        if spec.topology is Topology.LEADER and "electors" not in table:
            electors = roles
        if electors and spec.topology is not Topology.LEADER:
            raise FormatError(
                table.subject, "has electors but no leader", next='add topology = "leader"'
            )
        if table.table.get("data-from") in list(tables):
            cause = "has data-from, but the file still has that service"
            raise FormatError(table.subject, cause, next="remove the former service's table")
        services[name] = ServiceEntry(
            spec=spec,
            roles=roles,
            electors=electors,
            site=parse_site(table),
            data=parse_data(table),
            states_electors="electors" in table,
            states_isolation="isolate" in table,
            states_jobs="jobs" in table,
            states_batch_size="max_unavailable" in table.subtable("update"),
            states_publish="publish" in table,
        )
    return desired, services


def parse_alerts(settings: Fields, all_roles: Collection[str]) -> dict[str, SecretEntry]:
    """Return the two secrets that make up the ring's webhook, if the file enables alerts."""
    if not settings.flag("alerts", default=False):
        return {}
    roles = tuple(sorted(all_roles))
    return {
        "alerts_signature": SecretEntry(
            keys=(SecretKey(SECRETS_GROUP, SIGNING_SECRET_NAME, roles),), is_generated=True
        ),
        "alerts": SecretEntry(keys=(SecretKey(SECRETS_GROUP, URL_SECRET_NAME, roles),)),
    }


def parse_secret(table: Fields, group_roles: Mapping[str, tuple[str, ...]]) -> SecretEntry:
    """Parse a [secret] table. Its readers default to the roles of each key's service."""
    keys = []
    # An empty list is checked as one empty key, so that it gets the error below.
    for text in table.texts("keys") or [""]:
        group, _, key = text.partition(":")
        if not SECRET_KEY.fullmatch(key):
            raise table.build_type_error("keys", 'a list such as ["api.default:db.password"]')
        parse_group(group, table.subject)
        roles = read_names(table, "roles") or group_roles.get(group)
        if not roles:
            raise FormatError(
                table.subject,
                f"no service of the file is in {group}{did_you_mean(group, group_roles)}",
                next="correct the group, or name the readers with roles",
            )
        keys.append(SecretKey(group, key, roles))
    return SecretEntry(keys=tuple(keys), is_generated=table.flag("generate", default=False))


def read_origin_key(entry: str, directory: Path, subject: str) -> str:
    """Return the canonical text of a public key, given its text or its path."""
    text, key_source = entry.strip(), "a key"
    try:
        if "\n" not in text:
            key_source = text
            text = read_argument_text(directory / text, limit=KEY_TEXT_MAX)
        key = parse_key(text, thing=key_source)
    except SteadError as error:
        raise FormatError(subject, f"origin_keys: {error}", next=error.next) from None
    if not isinstance(key, PublicSigningKey):
        raise FormatError(
            subject,
            f"origin_keys: {key.key} is not a public signing key",
            next="use the output of stead origin key export ORIGIN",
        )
    return key.text()


def read_trusted_cas(settings: Fields, directory: Path) -> str:
    """Return the certificates that `certificates-trust` contains, or those of the file it names."""
    if not (value := settings.text("certificates-trust", "")):
        return ""
    if "-----BEGIN " in value:
        if len(value.encode()) > TRUST_MAX:
            cause = f"certificates-trust is larger than {TRUST_MAX} bytes"
            raise FormatError(settings.subject, cause, next="keep only the CA's root certificate")
        return value
    try:
        return read_argument_text(directory / value, limit=TRUST_MAX)
    except SteadError as error:
        raise FormatError(settings.subject, f"certificates-trust: {error}") from None


def check_sites(fleet: FleetFile) -> None:
    check_claims({name: service.site for name, service in fleet.services.items()}, fleet.source)
    if fleet.domains and list(fleet.hosts) == [LOCAL_HOST]:
        raise FormatError(
            fleet.source,
            f"has domains, but {LOCAL_HOST} has no reverse proxy",
            next="remove them from this environment, and connect to the services' own ports",
        )


def check_passwords(fleet: FleetFile, tables: Fields) -> None:
    """Refuse a password that no proxy would ask for. Only this machine's user reaches localhost."""
    for name, service in fleet.services.items():
        runs = fleet.list_hosts(service.roles) or fleet.aws_roles.keys() & service.roles
        is_exposed = runs and LOCAL_HOST not in fleet.hosts and not service.site.domains
        if is_exposed and tables.subtable(name).flag("password", default=False):
            raise FormatError(
                f"{fleet.source} [service.{name}]",
                "has a password but no domains, so its requests do not pass the reverse proxy",
                next=f"add domains or password = false to [{fleet.name_table(f'service.{name}')}]",
            )


def check_addresses(fleet: FleetFile) -> None:
    labels = [Login.parse(host).label for host in fleet.ssh_hosts] if fleet.addresses else []
    for label in sorted(fleet.addresses.keys() - set(labels)):
        raise FormatError(
            f"{fleet.source} [fleet] addresses",
            f"{label} is not listed as USER@HOST in [hosts]{did_you_mean(label, labels)}",
            next="correct or remove the entry",
        )


def find_large_tables(fleet: FleetFile) -> Iterator[LimitError]:
    for group, table in fleet.desired.config.items():
        if (size := len(dumps(table).encode())) > GROUP_CONFIG_MAX:
            yield LimitError(
                f'{fleet.source} [config."{group}"]',
                f"has {size} bytes, but the limit is {GROUP_CONFIG_MAX}",
                next="move the large values into the package",
            )


def list_role_uses(fleet: FleetFile) -> dict[str, set[str]]:
    """Return the roles that each table uses.

    The proxy and the secrets inherit the roles of services. Those are left out of their tables, so
    that a misspelled role is reported only once.
    """
    uses = {
        f"[service.{name}]": {*service.roles, *service.electors}
        for name, service in fleet.services.items()
    }
    if fleet.backups.copy_role:
        uses["[fleet] backup-copy-role"] = {fleet.backups.copy_role}
    proxy_place = f"[service.{WEB_SERVER}]"
    derived = {proxy_place: uses.pop(proxy_place, set())}
    for name, secret in fleet.secrets.items():
        derived[f"[secret.{name}]"] = {
            role for key in secret.keys if key.group != SECRETS_GROUP for role in key.roles
        }
    named = set[str]().union(*uses.values())
    return uses | {place: roles - named for place, roles in derived.items()}


def find_role_errors(fleet: FleetFile) -> Iterator[FormatError]:
    """Yield an error for each role that is only used or only assigned, as after a typo.

    Two such roles that resemble each other are one mistake, and either may be the misspelled one.
    """
    uses = list_role_uses(fleet)
    assigned = {*fleet.roles}.union(*fleet.hosts.values())
    used = {DEPOT_ROLE, *fleet.roles}.union(*uses.values())
    unused = assigned - used
    reported: set[str] = set()
    for place, roles in uses.items():
        for role in sorted(roles - assigned):
            cause = f"no host has the role {role!r}"
            if similar := find_nearest(role, unused):
                reported.add(similar)
                cause += f", and no service has the role {similar!r} from [hosts]"
                remedy = "use the same spelling in both places"
            else:
                cause += did_you_mean(role, assigned)
                remedy = f"assign it in [hosts], or add [role.{role}] if hosts claim it themselves"
            yield FormatError(f"{fleet.source} {place}", cause, next=remedy)
    for host, held in fleet.hosts.items():
        for role in sorted(unused.intersection(held) - reported):
            yield FormatError(
                f"{fleet.source} [hosts] {host}",
                f"no service has the role {role!r}{did_you_mean(role, used)}",
                next=f"correct or remove it, or add [role.{role}] to keep it without services",
            )


def find_key_errors(fleet: FleetFile) -> Iterator[FormatError]:
    """Yield an error for a key with two values, and for different readers within one group."""
    seen: set[str] = set()
    readers: dict[str, tuple[str, ...]] = {}
    for name, secret in fleet.secrets.items():
        place = f"{fleet.source} [secret.{name}]"
        for key in secret.keys:
            config = fleet.desired.config.get(ServiceGroup.parse(key.group), {})
            if str(key) in seen or get_path(config, key.key.split(".")) is not None:
                yield FormatError(
                    place, f"{key} is also set in [config] or [secret]", next="remove one of them"
                )
            seen.add(str(key))
            if readers.setdefault(key.group, key.roles) != key.roles:
                yield FormatError(
                    place,
                    f"another secret of {key.group} has other readers",
                    next="give all secrets of a group the same roles",
                )
