"""Parse and edit `stead.toml`, which defines an application's hosts, domains and resources.

The top-level keys configure the `production` environment. Every other environment has its own table
and inherits all top-level settings except those that name hosts, domains or an AWS role. The file
is committed to version control, so it must not contain secrets.
"""

from __future__ import annotations

import re
from collections.abc import Mapping, Sequence
from typing import Any, Final

from msgspec import Struct, field

from hart.config.redacted import redact_url_passwords
from hart.config.toml_edit import set_value
from hart.runtime.backing_services import BACKING_SERVICES
from hart.runtime.postgresql_variant import Variant, read_variant, require_supported
from hart.runtime.resource_limits import normalize_amount, parse_amount
from hart.toml import loads
from stead.environments import PRODUCTION, find_overrides, format_project_command
from stead.hosts.backup_schedule import BACKUPS_DISABLED, check_backup_schedule
from stead.hosts.login import Login
from stead.hosts.ring_settings import parse_addresses, parse_operator_lines
from stead.hosts.site_settings import (
    DEFAULT_AUTHORITY,
    TRUSTED_PROXIES_KEY,
    parse_authority,
    parse_canonical_domain,
    parse_domains,
    parse_networks,
    parse_trusted_proxies,
)
from stead.project_location import PROJECT_FILE
from steadlib.errors import FormatError
from steadlib.fields import Fields
from steadlib.schedules import schedule
from steadlib.spelling import did_you_mean
from supervisor.model.backups.backup_location import BackupPlace
from supervisor.model.lock.operator_list import OperatorList
from supervisor.model.private_network import NETWORK_SERVICE
from supervisor.model.spec.spec import SETTINGS, JobMode
from supervisor.model.spec.update_policy import PERIOD, TrafficCheck

# The keys that environments do not inherit.
UNINHERITED_KEYS: Final = (
    "hosts",
    "domains",
    "canonical-domain",
    "run-on",
    "addresses",
    "aws-role",
)
# The service settings that the file passes to the application's spec as they are, by field name.
SERVICE_SETTINGS: Final = {name: item for name, item in SETTINGS.items() if item.in_project}
ENVIRONMENT_KEYS: Final = (
    *UNINHERITED_KEYS,
    "memory",
    "cpu",
    *(item.dashed_key for item in SERVICE_SETTINGS.values()),
    "healthy-for",
    "hosts-at-once",
    "traffic-check",
    "check-home-page",
    "check-from-outside",
    "jobs",
    "allow-from",
    "password",
    TRUSTED_PROXIES_KEY,
    "database",
    "postgresql-version",
    "postgresql-extensions",
    "separate-data",
    "disposable-data",
    "private-network",
    "certificates",
    "certificates-trust",
    "backup-to",
    "backup-at",
    "builder",
    "depot",
    "operators",
    "isolate",
    "publish",
)
NAME_PATTERN: Final = re.compile(r"[a-z0-9][a-z0-9_-]{0,39}")
# Names reserved for Stead's own origins and services.
RESERVED_NAMES: Final = ("stead", "included", "web-server")
# The name suffixes of the services that run alongside an application.
RESERVED_SUFFIXES: Final = tuple(f"-{kind}" for kind in ("backup", *BACKING_SERVICES))
# Hosts are limited because a single client connects and uploads every package to each of them.
HOSTS_MAX: Final = 32


class Project(Struct, frozen=True, kw_only=True):
    """The settings of one environment of a project.

    `name` is also the origin (namespace) of the project's packages.
    """

    name: str
    environment: str = PRODUCTION
    hosts: tuple[Login, ...] = ()
    domains: tuple[str, ...] = ()
    limits: Mapping[str, str] = field(default_factory=dict)
    service_settings: Mapping[str, Any] = field(default_factory=dict)  # See SERVICE_SETTINGS.
    health_check_period: str = "10s"  # How long a new release must stay healthy during a rollout.
    rollout_batch_size: int | None = None  # The batch size of a rollout.
    traffic_check: TrafficCheck = TrafficCheck.ERRORS
    checks_home_page: bool = True  # Whether an error for the path / is a failure of the project.
    checks_from_outside: bool = True  # Whether other machines test the hosts' web ports.
    jobs: str = ""  # A value of JobMode, or empty if the project has not chosen one.
    placement: Mapping[str, tuple[Login, ...]] = field(default_factory=dict)  # By process.
    canonical_domain: str = ""
    allowed_networks: tuple[str, ...] = ()
    requires_password: bool = False
    trusted_proxies: tuple[str, ...] | None = None  # None keeps the shared proxy's value.
    database: str = ""
    postgresql: Variant = field(default_factory=Variant)
    allows_separate_data: bool = False  # Whether each host may keep its own, different files.
    has_disposable_data: bool = False  # Whether those files need no backup, and may be lost.
    private_network: bool | None = None  # None uses WireGuard if the project is isolated.
    certificate_authority: str = DEFAULT_AUTHORITY  # A name, or an ACME directory URL.
    trusted_ca_file: str = ""  # A file with CAs to trust when connecting to that URL.
    backup_location: str = ""  # The value of `backup-to`, or empty for the default location.
    backup_schedule: str = ""  # A cron expression, or "never".
    builder: Login | None = None  # The machine on which packages are built.
    depot_url: str = ""  # The URL of a package server.
    operators: OperatorList | None = None  # The ring's lock, or None to leave it as it is.
    operator_lines: tuple[str, ...] = ()  # The same, as the file has them.
    isolate: bool | None = None  # None isolates a new project, and leaves others as they are.
    published_networks: tuple[str, ...] = ()  # These can reach an isolated application's ports.
    # The IP address at which the other hosts reach a host, by the host's label.
    addresses: Mapping[str, str] = field(default_factory=dict)

    @property
    def service(self) -> str:
        return self.name if self.environment == PRODUCTION else f"{self.name}-{self.environment}"

    @property
    def group(self) -> str:
        return f"{self.service}.default"

    @property
    def health_check_period_s(self) -> float:
        return schedule.read_duration(self.health_check_period, PROJECT_FILE)

    def format_command(self, arguments: str) -> str:
        """Format a `stead` command line that targets this environment."""
        return format_project_command(arguments, self.environment)


def derive_project_name(directory_name: str) -> str:
    """Derive the name of a new project from the name of its directory."""
    # Leave room for the suffix `-app` within the limit of 40 characters.
    name = re.sub(r"[^a-z0-9_-]+", "-", directory_name.lower()).strip("-_")[:36]
    if name.endswith(RESERVED_SUFFIXES):
        return f"{name}-app"
    return name if name and name not in RESERVED_NAMES else "app"


def validate_name(text: str, subject: str) -> str:
    if not NAME_PATTERN.fullmatch(text) or text in RESERVED_NAMES:
        raise FormatError(
            f"{subject} {text[:80]!r}",
            "is not a valid name",
            next=(
                "use up to 40 characters from a-z, 0-9, - and _; reserved names: "
                f"{', '.join(RESERVED_NAMES)}"
            ),
        )
    return text


def parse(text: str, environment: str) -> Project:
    """Parse a project file and return the settings of one environment.

    Raise FormatError if the file is invalid, or NotFoundError if it does not define the
    environment.
    """
    top_level = Fields(loads(text, thing=PROJECT_FILE), PROJECT_FILE)
    reject_unknown_keys(top_level, ("name", "environments", *ENVIRONMENT_KEYS))
    advice = f"to create it: stead up --env {environment} --host USER@HOST"
    table = dict(top_level.table)
    if (overrides := find_overrides(top_level, environment, advice=advice)) is not None:
        validate_name(environment, "environment")
        reject_unknown_keys(overrides, ENVIRONMENT_KEYS)
        inherited = {key: value for key, value in table.items() if key not in UNINHERITED_KEYS}
        table = inherited | dict(overrides.table)
    project = build_project(Fields(table, PROJECT_FILE), environment)
    reserved = (*RESERVED_NAMES, *([NETWORK_SERVICE] if project.private_network else []))
    if project.service.endswith(RESERVED_SUFFIXES) or project.service in reserved:
        cause = "is reserved for a service that Stead runs alongside applications"
        raise FormatError(
            project.service,
            cause,
            next=f"choose another name for the project or the environment in {PROJECT_FILE}",
        )
    return project


def build_project(fields: Fields, environment: str) -> Project:
    for key, value in fields.table.items():
        if redact_url_passwords(value) != value:
            raise FormatError(
                PROJECT_FILE,
                f"{key} contains a password, which anyone with access to the source code can read",
                next="remove the password from the file and rotate it",
            )
    hosts = tuple(dict.fromkeys(map(Login.parse, fields.texts("hosts", []))))
    if len(hosts) > HOSTS_MAX:
        raise FormatError(
            PROJECT_FILE,
            f"has more than {HOSTS_MAX} hosts",
            next="for larger fleets, see docs/reference/rollouts.md",
        )
    validate_values(fields)
    limits = {name: fields.table[name] for name in ("memory", "cpu") if name in fields}
    for name, value in limits.items():
        parse_amount(name, value, subject=PROJECT_FILE)
    builder = fields.text("builder", "")
    has_disposable_data = fields.flag("disposable-data", False)
    return Project(
        name=validate_name(fields.text("name"), f"{PROJECT_FILE}: name"),
        environment=environment,
        hosts=hosts,
        domains=parse_domains(fields),
        limits={name: normalize_amount(name, str(value)) for name, value in limits.items()},
        service_settings={
            name: setting.type.read(fields, setting.dashed_key)
            for name, setting in SERVICE_SETTINGS.items()
            if setting.dashed_key in fields
        },
        health_check_period=fields.text("healthy-for", "10s"),
        rollout_batch_size=parse_hosts_at_once(fields),
        traffic_check=fields.choice("traffic-check", TrafficCheck, TrafficCheck.ERRORS),
        checks_home_page=fields.flag("check-home-page", True),
        checks_from_outside=fields.flag("check-from-outside", True),
        jobs=fields.choice("jobs", JobMode, JobMode.ONCE) if "jobs" in fields else "",
        placement=parse_placement(fields.subtable("run-on"), hosts),
        canonical_domain=parse_canonical_domain(fields),
        allowed_networks=parse_networks(fields, "allow-from"),
        requires_password=fields.flag("password", False),
        trusted_proxies=parse_trusted_proxies(fields),
        database=fields.text("database", ""),
        postgresql=require_supported(read_variant(fields, "postgresql-"), PROJECT_FILE),
        allows_separate_data=fields.flag("separate-data", False) or has_disposable_data,
        has_disposable_data=has_disposable_data,
        private_network=fields.flag("private-network", None),
        certificate_authority=parse_authority(fields, DEFAULT_AUTHORITY),
        trusted_ca_file=fields.text("certificates-trust", ""),
        backup_location=fields.text("backup-to", ""),
        backup_schedule=fields.text("backup-at", ""),
        builder=Login.parse(builder) if builder else None,
        depot_url=fields.text("depot", ""),
        operators=parse_operator_lines(fields),
        operator_lines=tuple(fields.texts("operators", [])),
        isolate=fields.flag("isolate", None),
        published_networks=parse_networks(fields, "publish"),
        addresses=parse_addresses(fields),
    )


def parse_placement(table: Fields, hosts: Sequence[Login]) -> dict[str, tuple[Login, ...]]:
    """Parse the `run-on` table. Hosts that the project no longer has are ignored."""
    placement = {}
    for process in table.table:
        labels = {Login.parse(text).label for text in table.texts(process, [])}
        placement[process] = tuple(login for login in hosts if login.label in labels)
    return placement


def parse_hosts_at_once(fields: Fields) -> int | None:
    if "hosts-at-once" not in fields:
        return None
    return fields.integer("hosts-at-once", minimum=1, maximum=HOSTS_MAX)


def validate_values(fields: Fields) -> None:
    """Reject invalid values that the hosts would otherwise reject mid-deployment."""
    if fields.text("database", "") not in ("", "postgresql"):
        raise FormatError(
            PROJECT_FILE,
            "the only supported database is PostgreSQL",
            next='set database = "postgresql"',
        )
    BackupPlace.parse(fields.text("backup-to", ""))
    if not isinstance(fields.table.get("healthy-for", ""), str):
        raise fields.build_type_error("healthy-for", 'a duration in quotes, such as "10s"')
    if "healthy-for" in fields:
        PERIOD.read(fields, "healthy-for")
    check_backup_schedule(fields.table.get("backup-at", BACKUPS_DISABLED), PROJECT_FILE)


def reject_unknown_keys(fields: Fields, valid_keys: Sequence[str]) -> None:
    for key in fields.table.keys() - set(valid_keys):
        next_step = (
            "use `stead set KEY=VALUE` for variables and secrets"
            if key.isupper() or key in ("env", "secrets")
            else f"use one of the valid keys: {', '.join(dict.fromkeys(valid_keys))}"
        )
        raise FormatError(
            fields.subject,
            f"has an unknown key {key}{did_you_mean(key, valid_keys)}",
            next=next_step,
        )


def render_new_file(name: str) -> str:
    return (
        "# Deployment settings for `stead up`. Commit this file; use `stead set` for secrets.\n"
        f'name = "{name}"\n'
    )


def with_values(text: str, environment: str, values: Mapping[str, object]) -> str:
    """Return `text` with an environment's keys set to `values`, leaving other lines intact.

    Each value is a string or a list of strings.
    """
    table_path = (
        ()
        if environment == PRODUCTION
        else ("environments", validate_name(environment, "environment"))
    )
    for key, value in values.items():
        text = set_value(text, (*table_path, key), value, thing=PROJECT_FILE)
    return text


def with_default_name(text: str, directory: str) -> str:
    """Return `text` with a `name` key, derived from the directory name if it is missing.

    The name is stored in the file so that a clone in another directory is still the same project.
    """
    if "name" in loads(text, thing=PROJECT_FILE):
        return text
    return set_value(text, ("name",), derive_project_name(directory), thing=PROJECT_FILE)
