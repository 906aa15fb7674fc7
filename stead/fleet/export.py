"""Describe a running ring as a fleet file that applies without a change."""

from __future__ import annotations

import dataclasses
from collections import Counter
from collections.abc import Collection
from typing import Any

from msgspec.structs import replace

from hart.config.layers import dotted
from hart.config.secret_reference import RING, references
from stead.fleet.configuration import read_config
from stead.fleet.fleet_file import DEPOT_ROLE, HOST, NAME, to_variable
from stead.fleet.placement import list_pinned
from stead.fleet.ring import Ring, RingState
from steadlib.cli.console import warn
from steadlib.errors import ConflictError
from supervisor.cli.host.host_plan import get_non_default_fields, get_path, strip_secrets
from supervisor.features.fleet.core.declaration import Declaration, DeclaredHost, DeclaredService
from supervisor.features.fleet.planning_messages import (
    CheckGroups,
    GroupDraft,
    GroupFacts,
    GroupVerdict,
)
from supervisor.features.notifications.message import SECRETS_GROUP, URL_SECRET_NAME
from supervisor.model.messages.host_file import GetHostState
from supervisor.model.spec.spec import ServiceSpec, Topology


def export_fleet(ring: Ring) -> dict[str, Any]:
    """Return the tables of a fleet file, without any secret value."""
    state = ring.fetch_state()
    declaration = state.fleet.declaration if state.fleet.revision else survey_hosts(ring, state)
    specs = [
        ServiceSpec.parse(item.spec, thing=name) for name, item in declaration.services.items()
    ]
    drafts = {group: GroupDraft() for group in declaration.config_versions}
    drafts |= {str(spec.service_group): GroupDraft(spec=spec.render()) for spec in specs}
    for group, facts in state.facts.groups.items():
        if group in drafts:
            drafts[group].config = facts.config or ""
        elif facts.members:
            warn(f"{group} is not included, because it was loaded by hand")
    document: dict[str, Any] = {
        "fleet": export_settings(declaration, state),
        "hosts": {key: list(host.roles) for key, host in declaration.hosts.items()},
        "role": dict(declaration.roles),
        "service": {spec.name: export_service(spec, declaration, state) for spec in specs},
        "config": {},
        "keep": {},
        "secret": {},
    }
    for group, verdict in ring.send(CheckGroups(drafts=drafts)).items():
        if state.get_group(group).config:
            export_group(document, group, state.get_group(group), verdict, declaration)
    tables = [*document["service"].values(), *document["secret"].values()]
    used = {role for table in tables for role in (*table["roles"], *table.get("electors", ()))}
    for role in sorted((used ^ list_assigned_roles(declaration)) - {DEPOT_ROLE}):
        document["role"].setdefault(role, {})
    return {name: table for name, table in document.items() if table or name == "fleet"}


def survey_hosts(ring: Ring, state: RingState) -> Declaration:
    """Build a declaration from the hosts' specs, with one role for each service."""
    services: dict[str, DeclaredService] = {}
    hosts = {}
    name_counts = Counter(host.name for host in state.members.values())
    for member_id, host in sorted(state.members.items(), key=lambda item: item[1].name):
        if not host.is_reachable:
            warn(f"{host.name} is not included, because it is unreachable")
            continue
        roles = []
        for name, text in sorted(ring.send_to(member_id, GetHostState()).services.items()):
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


def find_roles(declaration: Declaration, members: set[str], usual: Collection[str]) -> list[str]:
    """Return roles that exactly these hosts have, or an empty list if there are none."""
    contained = [
        role
        for role in sorted(list_assigned_roles(declaration))
        if list_pinned(declaration, [role]) <= members
    ]
    matches = (roles for roles in (usual, contained) if list_pinned(declaration, roles) == members)
    return list(next(matches, ()))


def export_settings(declaration: Declaration, state: RingState) -> dict[str, object]:
    roles = list_assigned_roles(declaration)
    webhook = state.get_group(SECRETS_GROUP).secrets.get(URL_SECRET_NAME)
    senders = list_pinned(declaration).intersection(webhook.readers) if webhook else None
    settings = {
        "name": state.fleet.ring,
        "depot": "" if DEPOT_ROLE in roles else declaration.depot_url,
        "origin_keys": list(declaration.origin_keys),
        "users": list(declaration.users),
        "alerts": senders == list_pinned(declaration, roles),
    }
    return {key: value for key, value in settings.items() if value}


def export_service(
    spec: ServiceSpec, declaration: Declaration, state: RingState
) -> dict[str, object]:
    roles = list(declaration.services[spec.name].roles)
    table = {**get_non_default_fields(spec), "roles": roles}
    electors = find_roles(declaration, set(state.get_group(spec.service_group).electors), roles)
    if spec.topology is Topology.LEADER and electors != roles:
        table["electors"] = electors
    return table


def export_group(
    document: dict[str, Any],
    group: str,
    facts: GroupFacts,
    verdict: GroupVerdict,
    declaration: Declaration,
) -> None:
    """Add a group's [secret], [config] and [keep] entries to the document."""
    config = read_config(facts)
    secrets = {
        path: facts.secrets[key]
        for path, reference in references(config).items()
        if (key := ".".join(map(str, path))) in facts.secrets
        and (reference.source, reference.name) == (RING, f"{group}/{key}")
    }
    reader_sets = {
        frozenset(list_pinned(declaration) & {*item.readers}) for item in secrets.values()
    }
    service = group.partition(".")[0]
    usual = document["service"].get(service, {}).get("roles", ())
    # If no roles describe the readers, the secrets stay references in the configuration.
    if len(reader_sets) == 1 and (roles := find_roles(declaration, {*reader_sets.pop()}, usual)):
        for path in ([*map(str, path)] for path in secrets):
            name = "_".join([service, *path])
            if NAME.fullmatch(name) and to_variable(name) not in map(
                to_variable, document["secret"]
            ):
                document["secret"][name] = {"keys": [f"{group}:{'.'.join(path)}"], "roles": roles}
                del get_path(config, path[:-1])[path[-1]]
    if verdict.unchecked_reason or verdict.error:  # Any value may be a secret.
        warn(f"{group}: its values are omitted: {verdict.unchecked_reason or verdict.error}")
        return
    hidden, declared = frozenset(verdict.secret_keys), frozenset(verdict.declared_keys)
    if config and not hidden and not declared:
        warn(f"{group}: the package declares no secrets, so all its values are included")
    document["config"][group], kept_paths = strip_secrets(config, hidden, declared)
    if kept_paths:
        document["keep"][group] = [dotted(path) for path in kept_paths]
