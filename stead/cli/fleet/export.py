"""Describe a running ring as a fleet file that applies without a change.

This is the reverse of `stead apply`. It starts from the *declaration*, the file as the ring stores
it, or builds one from the hosts' services if no file was ever applied. The `document` is the
resulting TOML:

    [fleet]                      export_settings
    [service.NAME]               export_service
    [config], [keep], [secret]   export_group

- An *implied* key is one that Stead derives from the file, such as the routes for `domains`. The
  export omits it, and writes the setting that implies it.
- The ring stores a secret's *readers* and a group's *electors* as hosts, but the file names roles.
  The export looks for roles with exactly those hosts. `list_pinned` returns the IDs of the hosts
  that [hosts] gives these roles.
- A *verdict* is a host's report on a group's package, which says which of its keys are secret.
"""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Collection, Sequence
from typing import Any, Final

from msgspec.structs import replace

from hart.config.layers import dotted, get_path
from hart.config.secret_reference import RING, references
from stead.apply.group_validation import fetch_verdicts
from stead.apply.ring import Ring
from stead.files.aws_roles import parse_aws_role
from stead.files.backup_and_data_settings import format_location, format_schedule
from stead.files.fleet_file import HOST, NAME, to_variable
from stead.files.reboot_settings import list_reboot_settings
from stead.files.sites import TRAFFIC_KEY
from stead.hosts.site_settings import NO_AUTHORITY
from stead.plan.configuration import read_config
from stead.plan.electors import choose_instances, would_add_voter
from stead.plan.placement import list_pinned
from stead.plan.ring_state import RingState
from stead.plan.secrets.inputs import render_rule
from stead.plan.withdrawn_alerts import WEBHOOK_KEY
from steadlib.cli.console import warn
from steadlib.errors import ConflictError, UnavailableError
from steadlib.fields import Fields
from supervisor.certificates.core.documents import INTERNAL_CA
from supervisor.certificates.messages import ListCertificates
from supervisor.fleet.core.declaration import (
    ConfigScope,
    Declaration,
    DeclaredData,
    DeclaredHost,
    DeclaredService,
    DeclaredSite,
    Protection,
)
from supervisor.fleet.core.depot_access import DEPOT_ROLE
from supervisor.fleet.core.group_comparison import Standing, without_keys
from supervisor.fleet.planning_messages import (
    GroupDraft,
    GroupVerdict,
)
from supervisor.model.groups.config import hash_text
from supervisor.model.host_file.host_plan import (
    get_non_default_fields,
    list_possible_secrets,
    strip_secrets,
)
from supervisor.model.messages.host_file import GetHostState
from supervisor.model.private_network import NETWORK_GROUP
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.secrets.versions import split_name
from supervisor.model.secrets.webhook import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.model.site_access import get_password_path
from supervisor.model.spec.spec import ServiceSpec, Topology

# The export names this file if the ring lacks the declared trust. No apply succeeds without it.
MISSING_TRUST_FILE: Final = "certificates-trust.pem"


def export_fleet(ring: Ring) -> dict[str, Any]:
    """Return the tables of a fleet file, without any secret value."""
    state = ring.fetch_state()
    if state.facts.has_role_key:
        state = ring.fetch_state(state.fleet.declaration.list_aws_roles())
    declaration = state.fleet.declaration if state.fleet.revision else survey_hosts(ring, state)
    for group, facts in state.facts.groups.items():
        is_foreign = group.partition(".")[0] in state.list_foreign_services()
        if (
            facts.members
            and not is_foreign
            and group not in (*declaration.list_groups(), NETWORK_GROUP)
        ):
            warn(f"{group} is not included, because it was loaded by hand")
    document = export_declaration(ring, state, declaration)
    if declaration.trust_hash and declaration.certificates not in (INTERNAL_CA, NO_AUTHORITY):
        document["fleet"]["certificates-trust"] = export_trust(ring, state, declaration)
    return document


def export_trust(ring: Ring, state: RingState, declaration: Declaration) -> str:
    """Return the certificates that verify the CA's server. The declaration has only their hash."""
    if state.get_group(PROXY_GROUP).secrets:
        authority = ring.send(ListCertificates(group=PROXY_GROUP)).authority
        if authority and hash_text(authority.trust_anchor) == declaration.trust_hash:
            return authority.trust_anchor
    return MISSING_TRUST_FILE


def export_declaration(ring: Ring, state: RingState, declaration: Declaration) -> dict[str, Any]:
    specs = [
        ServiceSpec.parse(item.spec, thing=name) for name, item in declaration.services.items()
    ]
    drafts = {
        group: GroupDraft() for group in declaration.config_scopes or declaration.config_versions
    }
    drafts |= {str(spec.service_group): GroupDraft(spec=spec.render()) for spec in specs}
    for group, facts in state.facts.groups.items():
        if group not in drafts:
            continue
        if facts.config is None:  # A file without its values would delete them.
            advice = "repeat the command, or export from another host with --on"
            raise UnavailableError(f"the configuration of {group}", "cannot be read", next=advice)
        drafts[group].config = facts.config
    document: dict[str, Any] = {
        "fleet": export_settings(declaration, state),
        "hosts": {key: list(host.roles) for key, host in declaration.hosts.items()},
        "role": dict(declaration.roles),
        "service": {spec.name: export_service(spec, declaration, state) for spec in specs},
        "config": {},
        "keep": {},
        "secret": {},
    }
    for group, verdict in fetch_verdicts(ring, drafts).items():
        if state.get_group(group).config:
            export_group(document, group, state, verdict, declaration)
    tables = [*document["service"].values(), *document["secret"].values()]
    used = {
        role for table in tables for role in (*table.get("roles", ()), *table.get("electors", ()))
    }
    # A role that only services or only hosts have is refused as a typo, unless it has a table.
    one_sided_roles = used ^ list_assigned_roles(declaration)
    for role in sorted(one_sided_roles - {DEPOT_ROLE}):
        document["role"].setdefault(role, {})
    return {name: table for name, table in document.items() if table or name == "fleet"}


def survey_hosts(ring: Ring, state: RingState, names: Collection[str] = ()) -> Declaration:
    """Build a declaration from the hosts' specs, with one role for each service.

    If there are `names`, only those services are included.
    """
    services: dict[str, DeclaredService] = {}
    hosts = {}
    name_counts = Counter(host.name for host in state.members.values())
    for member_id, host in sorted(state.members.items(), key=lambda item: item[1].name):
        if not host.is_reachable:
            warn(f"{host.name} is not included, because it is unreachable")
            continue
        roles = []
        for name, text in sorted(ring.send_to(member_id, GetHostState()).services.items()):
            if (names and name not in names) or name in state.list_foreign_services():
                continue
            spec = dataclasses.replace(ServiceSpec.parse(text, thing=name), other={})
            roles.append(f"{name}-service" if name == DEPOT_ROLE else name)
            service = DeclaredService(spec.render(), (roles[-1],))
            if services.setdefault(name, service) != service:
                raise ConflictError(
                    f"service {name}",
                    f"has other settings on {host.name} than on the other hosts",
                    next="compare them with stead --on HOST export, and make them equal",
                )
        is_unique = name_counts[host.name] == 1 and HOST.fullmatch(host.name)
        key = host.name if is_unique and "@" not in host.name else member_id
        hosts[key] = DeclaredHost(tuple(roles), member_id)
    return replace(state.fleet.declaration, services=services, hosts=hosts)


def list_assigned_roles(declaration: Declaration) -> set[str]:
    return {role for host in declaration.hosts.values() for role in host.roles}


def find_roles(
    declaration: Declaration, members: set[str], usual: Collection[str], aws_roles: set[str]
) -> list[str]:
    """Return roles with exactly these listed hosts and AWS roles, or else an empty list.

    The `usual` roles, such as those of the service, are preferred if they fit.
    """
    on_aws = set(declaration.list_aws_roles())
    contained = aws_roles | {
        role
        for role in list_assigned_roles(declaration) - on_aws
        if list_pinned(declaration, [role]) <= members
    }
    for roles in (usual, sorted(contained)):
        if list_pinned(declaration, roles) == members and on_aws.intersection(roles) == aws_roles:
            return list(roles)
    return []


def find_reading_roles(
    declaration: Declaration, state: RingState, group: str, key: str, usual: Collection[str]
) -> tuple[str, ...]:
    """Return the roles that describe a secret's readers, or an empty tuple if none do."""
    facts = state.get_group(group)
    readers = set(facts.secrets[key].readers).difference(facts.excluded)
    aws_roles = set()
    for name in declaration.list_aws_roles():
        table = Fields(declaration.roles[name]["aws"], f"[role.{name}] aws")
        role = parse_aws_role(name, table, state.fleet.ring, {})
        if state.list_role_keys([name]) & readers or render_rule(role) in facts.rules:
            aws_roles.add(name)
    return tuple(find_roles(declaration, list_pinned(declaration) & readers, usual, aws_roles))


def export_settings(declaration: Declaration, state: RingState) -> dict[str, object]:
    roles = list_assigned_roles(declaration)
    senders = tuple(roles.union(declaration.list_aws_roles()))
    # A webhook that was set by hand counts as `alerts = true` if every role can read it.
    has_alerts = (
        URL_SECRET_NAME in state.get_group(SECRETS_GROUP).secrets
        and find_reading_roles(declaration, state, SECRETS_GROUP, URL_SECRET_NAME, senders)
        == senders
    )
    settings = {
        "name": state.fleet.ring,
        "depot": "" if DEPOT_ROLE in roles or declaration.depot_host else declaration.depot_url,
        "origin_keys": list(declaration.origin_keys),
        "users": list(declaration.users),
        "alerts": WEBHOOK_KEY in declaration.secret_names or (has_alerts and bool(senders)),
        "certificates": declaration.certificates,
        "backup-to": format_location(place) if (place := declaration.backups.place) else "",
        "backup-at": format_schedule(declaration.backups),
        "backup-copy-role": declaration.backups.copy_role,
        **list_reboot_settings(declaration.reboots),
    }
    exported: dict[str, object] = {key: value for key, value in settings.items() if value}
    if not declaration.checks_from_outside:
        exported["check-from-outside"] = False
    protection = declaration.protection
    if protection != Protection() or any("@" in host for host in declaration.hosts):
        exported |= {"isolate": protection.isolate, "private-network": protection.private_network}
    for group in declaration.config_scopes:
        if (proxies := read_implied(declaration, state, group, "trusted-proxies")) is not None:
            exported["trusted-proxies"] = proxies
    return exported


def read_implied(declaration: Declaration, state: RingState, group: str, *path: str) -> object:
    """Return the value of a key that the file has implied, or None."""
    if path not in declaration.config_scopes.get(group, ConfigScope()).implied_keys:
        return None
    return get_path(read_config(state.get_group(group)), path)


def export_site(spec: ServiceSpec, declaration: Declaration, state: RingState) -> dict[str, object]:
    site, group = declaration.sites.get(spec.name, DeclaredSite()), str(spec.service_group)
    keys = {
        "domains": list(site.domains) or None,
        "paths": read_implied(declaration, state, group, "web", "paths"),
        "check-home-page": None if site.checks_home_page else False,
    }
    if site.domains:
        keys[TRAFFIC_KEY] = spec.policy.traffic_check.value
    for rule in ("canonical-domain", "allow-from"):
        keys[rule] = read_implied(declaration, state, PROXY_GROUP, "sites", spec.name, rule)
    password_path = get_password_path(spec.name)
    if declaration.requires_password(spec.name):
        keys["password"] = True
    elif site.domains and read_implied(declaration, state, PROXY_GROUP, *password_path) == "":
        keys["password"] = False
    return {key: value for key, value in keys.items() if value is not None}


def export_service(
    spec: ServiceSpec, declaration: Declaration, state: RingState
) -> dict[str, object]:
    roles = list(declaration.services[spec.name].roles)
    table = {**get_non_default_fields(spec), "roles": roles}
    table.pop("private_network", None)  # It follows from [fleet].
    table |= export_site(spec, declaration, state)
    data = declaration.data.get(spec.name, DeclaredData())
    flags = {"disposable-data": data.is_disposable, "separate-data": data.is_separate}
    table |= {key: True for key, is_set in flags.items() if is_set}
    if data.share is not None:
        table["shared-data"] = data.share.mount_point
    if declaration.protection.isolate:
        table["isolate"] = spec.isolate
    electors = _find_elector_roles(spec, roles, declaration, state)
    if spec.topology is Topology.LEADER and (
        electors != roles or would_add_voter(spec.name, declaration, state)
    ):
        table["electors"] = electors
    return table


def _find_elector_roles(
    spec: ServiceSpec, roles: list[str], declaration: Declaration, state: RingState
) -> list[str]:
    """Return the roles whose hosts elect a service's leader, or an empty list if none fit."""
    voters = set(state.get_group(spec.service_group).electors)
    aws_roles = [
        role
        for role in declaration.list_aws_roles()
        if voters & (state.list_instances([role]) | list_pinned(declaration, [role]))
    ]
    if declared := declaration.electors.get(str(spec.service_group)):
        return list(declared.roles)
    if list_pinned(declaration, aws_roles) or not aws_roles:
        return find_roles(declaration, voters, roles, set(aws_roles))
    # The voters are AWS instances. Roles fit if an apply would choose the same ones among theirs.
    matches = (
        candidate
        for candidate in (roles, aws_roles)
        if choose_instances(voters, state.list_instances(candidate), state) == voters
    )
    return next(matches, [])


def export_key(
    document: dict[str, Any],
    group: str,
    path: Sequence[str],
    roles: list[str],
    declaration: Declaration,
) -> bool:
    """Add a key to a [secret] table, and return whether a table could be named for it.

    A key stays in its declared table, because that name lets a renamed key keep its value.
    """
    service, location = group.partition(".")[0], f"{group}:{'.'.join(path)}"
    tables = document["secret"]

    def has_default_roles(key: str, key_roles: list[str]) -> bool:
        return bool(document["service"].get(key.partition(".")[0], {}).get("roles") == key_roles)

    declared_name = declaration.secret_names.get(location, "")
    if (table := tables.get(declared_name)) is not None:
        if table.get("roles") == roles:
            table["keys"].append(location)
            return True
        has_defaults = "roles" not in table or all(
            has_default_roles(key, table["roles"]) for key in table["keys"]
        )
        if has_defaults and has_default_roles(location, roles):
            table["keys"].append(location)
            table.pop("roles", None)  # Each key is read by the roles of its own service.
            return True
    # The key `redis.password` of shop and the key `password` of shop-redis need different names.
    for name in (declared_name, "_".join([service, *path]), "_".join([service, "own", *path])):
        if NAME.fullmatch(name) and to_variable(name) not in map(to_variable, tables):
            tables[name] = {"keys": [location], "roles": roles}
            return True
    return False


def list_implied_keys(declaration: Declaration, group: str) -> list[Sequence[str]]:
    """Return the paths of the keys that the exported file will imply again."""
    scope = declaration.config_scopes.get(group, ConfigScope())
    secret_paths = [
        key.split(".")
        for key in scope.secret_keys
        if declaration.secret_names.get(f"{group}:{key}") in declaration.implied_secrets
    ]
    # The other keys of the proxy come from its table in the file.
    paths = [
        path
        for path in scope.implied_keys
        if group != PROXY_GROUP or path[0] in ("sites", "trusted-proxies")
    ]
    return [*paths, *secret_paths]


def _is_value_of(declaration: Declaration, group: str, key: str, name: str) -> bool:
    """Return whether a [secret] table with this key would keep the stored value `name`."""
    is_declared = f"{group}:{key}" in declaration.secret_names
    return name == key or (is_declared and split_name(name)[0] == key)


def export_group(
    document: dict[str, Any],
    group: str,
    state: RingState,
    verdict: GroupVerdict,
    declaration: Declaration,
) -> None:
    """Add a group's [secret], [config] and [keep] entries to the document."""
    facts = state.get_group(group)
    config = without_keys(read_config(facts), list_implied_keys(declaration, group))
    secrets = {
        path: name
        for path, reference in references(config).items()
        if reference.source == RING
        and (name := reference.name.removeprefix(f"{group}/")) in facts.secrets
        and _is_value_of(declaration, group, ".".join(map(str, path)), name)
    }
    service = group.partition(".")[0]
    usual = document["service"].get(service, {}).get("roles", ())
    role_sets = {
        find_reading_roles(declaration, state, group, key, usual) for key in secrets.values()
    }
    # If no roles describe the readers, the secrets stay references in the configuration.
    if len(role_sets) == 1 and (roles := list(role_sets.pop())):
        for path in ([*map(str, path)] for path in secrets):
            if export_key(document, group, path, roles, declaration):
                config = without_keys(config, [path])
    # A secret setting is named in [keep] instead of [config], so an apply leaves its value alone.
    hidden, declared = frozenset(verdict.secret_keys), frozenset(verdict.declared_keys)
    if reason := verdict.unchecked_reason or verdict.error:  # Any value may be a secret.
        warn(f"{group}: its keys are named in [keep], without their values: {reason}")
        hidden, declared = list_possible_secrets(config), frozenset()
    elif not hidden and not declared:  # Only the values that came from a file can go back to Git.
        is_from_file = facts.standing not in (None, Standing.DRIFTED)
        file_keys = [tuple(path) for path in facts.file_keys] if is_from_file else []
        hidden = list_possible_secrets(config, file_keys)
    document["config"][group], kept_paths = strip_secrets(config, hidden, declared)
    if kept_paths:
        document["keep"][group] = [dotted(path) for path in kept_paths]
