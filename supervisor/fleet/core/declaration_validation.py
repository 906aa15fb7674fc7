"""Check a declaration before it is published, and again before a host follows it.

The *declaration* is the parsed fleet file, which `stead apply` publishes to the ring.
"""

import re
from typing import Final

from hart.keys.cache import parse_key
from steadlib.errors import ConfigError, FormatError, LimitError
from steadlib.limits import LEASE_ELECTORS_MAX, SERVICES_MAX
from steadlib.schedules import schedule
from supervisor.fleet.core.declaration import Declaration
from supervisor.fleet.core.owners import FLEET_FILE, describe_owner, validate_owner
from supervisor.model.lifecycle.order import describe_cycle, find_dependency_cycle
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.role_names import validate_role
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec, validate_service_name
from supervisor.model.spec.update_policy import validate_policy

SUBJECT: Final = "the fleet's declaration"

USER_NAME: Final = re.compile(r"[A-Za-z_][A-Za-z0-9_.-]{0,31}")
MEMBER_ID: Final = re.compile(r"[0-9a-f]{32}")
DEPOT_URL: Final = re.compile(r"https?://[^\s/@]+(/\S*)?")
# A path without `.` and `..`, whose characters need no quoting in a command or a mount table.
SHARE_PATH: Final = re.compile(r"(/(?!\.\.?(/|$))[\w.@+-]{1,255}){1,32}", re.ASCII)


def validate(declaration: Declaration) -> None:
    """Raise InputError for a declaration that hosts could not follow."""
    _validate_owner(declaration)
    _validate_services(declaration)
    _validate_hosts(declaration)
    _validate_electors(declaration)
    _validate_data(declaration)
    for user in declaration.users:
        if not USER_NAME.fullmatch(user):
            raise FormatError(f"user {user!r}", "is not a valid user name")
    for text in declaration.origin_keys:
        if (key := parse_key(text.encode(), thing="an origin key")).kind.is_secret:
            raise FormatError(f"origin key {key.key}", "is secret", next="use its .pub file")
    if declaration.depot_url and not DEPOT_URL.fullmatch(declaration.depot_url):
        raise FormatError("the fleet's depot", "is not an HTTP or HTTPS URL without credentials")
    if "PRIVATE KEY" in declaration.depot_authority:
        raise FormatError("the depot's CA certificate", "contains a private key")
    for group in (*declaration.config_versions, *declaration.config_scopes):
        ServiceGroup.parse(group)


def _validate_owner(declaration: Declaration) -> None:
    """Keep a project away from what the whole ring or a whole host shares."""
    if validate_owner(declaration.owner) == FLEET_FILE:
        return
    own_groups = {str(item.parse().service_group) for item in declaration.services.values()}
    shared = sorted(declaration.config_scopes.keys() - own_groups)
    shared += [WEB_SERVER] if WEB_SERVER in declaration.services else []
    shared += ["roles that hosts claim"] if declaration.roles else []
    shared += ["reboots"] if declaration.reboots.schedule else []
    if shared:
        cause = f"cannot declare {shared[0]}, which only the fleet file can"
        raise FormatError(describe_owner(declaration.owner), cause)


def _validate_hosts(declaration: Declaration) -> None:
    names_by_id: dict[str, str] = {}
    for name, host in declaration.hosts.items():
        for role in host.roles:
            validate_role(role)
        if host.member_id and not MEMBER_ID.fullmatch(host.member_id):
            raise FormatError(f"host {name}", "has an invalid member ID", next="stead ring members")
        if host.member_id and (other := names_by_id.setdefault(host.member_id, name)) != name:
            raise ConfigError(f"host {name}", f"is the same member as {other}", next="list it once")
    if not all(map(MEMBER_ID.fullmatch, declaration.former_hosts)):
        raise FormatError("a former host", "has an invalid member ID")


def _validate_data(declaration: Declaration) -> None:
    for data in declaration.data.values():
        if data.source:
            validate_service_name(data.source)
        if data.share is not None and not SHARE_PATH.fullmatch(data.share.path):
            raise FormatError(f"shared-data {data.share.path!r}", "is not a plain, absolute path")
    if declaration.backups.schedule:
        schedule.read({"cron": declaration.backups.schedule}, SUBJECT)
    if declaration.reboots.schedule:
        schedule.read({"cron": declaration.reboots.schedule}, SUBJECT)
        schedule.read_duration(declaration.reboots.window_s, SUBJECT)


def _validate_electors(declaration: Declaration) -> None:
    for group, electors in declaration.electors.items():
        ServiceGroup.parse(group)
        has_valid_size = 1 <= len(electors.members) <= LEASE_ELECTORS_MAX
        if not has_valid_size or not all(map(MEMBER_ID.fullmatch, electors.members)):
            raise FormatError(
                f"the electorate of {group}", f"must have 1 to {LEASE_ELECTORS_MAX} member IDs"
            )


def _validate_services(declaration: Declaration) -> None:
    if (count := len(declaration.services)) > SERVICES_MAX:
        raise LimitError(SUBJECT, f"has {count} services; the maximum is {SERVICES_MAX}")
    specs = {}
    for name, service in declaration.services.items():
        subject = f"service {name}"
        specs[name] = spec = ServiceSpec.parse(service.spec, thing=subject)
        if spec.name != name:
            raise FormatError(subject, f"has the spec of {spec.name}")
        if spec.run_once:
            raise FormatError(subject, "cannot set run_once", next="stead svc run-once")
        validate_policy(spec.policy, f"update policy of {name}")
        for role in service.roles:
            validate_role(role)
    if unknown := sorted(declaration.sites.keys() - specs.keys()):
        raise FormatError(f"site {unknown[0]}", "has no service")
    for name in specs:
        if cycle := find_dependency_cycle(specs, name):
            raise ConfigError(SUBJECT, f"{cycle[0]} would wait for {describe_cycle(cycle)}")
