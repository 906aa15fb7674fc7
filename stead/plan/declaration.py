"""Turn a completed fleet file into its declaration, the form in which the ring stores it.

The file is *completed* once it has its implied settings. The `layout` has its hosts with their
member IDs, and `state.fleet.declaration` is the published declaration.
"""

from __future__ import annotations

import json
from typing import Final

from stead.environments import FLEET_FILE, PRODUCTION
from stead.files.completed_fleet import CompletedFleet, FleetWithBackups
from stead.files.fleet_file import LOCAL_HOST, FleetFile
from stead.hosts.login import Login
from stead.plan.build_records import NO_RECORDS, Records
from stead.plan.configuration import build_scopes
from stead.plan.host_setup import HostSetup
from stead.plan.leaving_hosts import list_spared_hosts
from stead.plan.placement import Layout, build_layout, list_pinned
from stead.plan.postgresql_versions import find_former_version, find_upgrade
from stead.plan.present_secret_versions import declare_versions
from stead.plan.ring_state import RingState
from stead.plan.shared_data import choose_share
from stead.plan.withdrawn_alerts import find_withdrawn_webhook
from steadlib.messages import to_plain
from supervisor.fleet.core import owners
from supervisor.fleet.core.declaration import (
    DEFAULTS_VERSION,
    Declaration,
    DeclaredData,
    DeclaredReboots,
    DeclaredService,
    DeclaredSite,
    FormerName,
    StagedAuthority,
)
from supervisor.fleet.core.service_backup_record import ServiceRecord
from supervisor.model.groups.config import hash_text

REMOVED_HOSTS_MAX: Final = 20  # They are a part of the declaration, whose size is limited.


def declare_as_written(fleet: FleetFile, state: RingState, setup: HostSetup) -> Declaration:
    """Return a declaration without builds and implied settings. It is checked, never published."""
    layout = build_layout(fleet, state, setup)
    return build_declaration(CompletedFleet.start_from(fleet), layout, state, NO_RECORDS)


def build_declaration(
    fleet: CompletedFleet,
    layout: Layout,
    state: RingState,
    records: Records,
    staged_authority: StagedAuthority | None = None,
) -> Declaration:
    """Return a file's declaration. `records` has the builds, and the keys that signed them."""
    previous, unstopped = state.fleet.declaration, fleet.unstopped_hosts
    former_hosts = list_former_hosts(layout, state)
    return Declaration(
        owner=fleet.owner,
        defaults_version=DEFAULTS_VERSION,
        may_skip_turns=previous.may_skip_turns or not state.fleet.revision,
        selector=name_selector(fleet),
        services={
            name: DeclaredService(service.spec.render(), service.roles)
            for name, service in sorted(fleet.services.items())
        },
        hosts=layout.hosts,
        stated_addresses=fleet.addresses if fleet.owner != owners.FLEET_FILE else {},
        roles=dict(sorted(fleet.roles.items())),
        depot_url=layout.depot_url,
        depot_authority=layout.depot_authority,
        depot_host=layout.depot_host,
        origin_keys=list_origin_keys(fleet, records),
        deployers={name: key.owner for name, key in records.keys.items()},
        builds=records.builds,
        users=fleet.users,
        protection=layout.protection,
        sites=build_sites(fleet),
        checks_from_outside=fleet.checks_from_outside,
        balancer_url=layout.balancer_url,
        data=build_data(fleet, state),
        backups=fleet.declared_backups,
        # A laptop's environment inherits the window, but must never be rebooted.
        reboots=DeclaredReboots() if LOCAL_HOST in fleet.hosts else fleet.reboots,
        certificates=fleet.certificates,
        trust_hash=hash_text(fleet.trusted_cas) if fleet.trusted_cas else "",
        operators_hash=_hash_operators(fleet),
        staged_authority=staged_authority,
        needs={name: needs.without_literals() for name, needs in fleet.needs.items()},
        choices=fleet.choices,
        implied_secrets=fleet.implied_secrets,
        config_scopes=build_scopes(fleet, state),
        secret_names={str(key): name for name, item in fleet.secrets.items() for key in item.keys},
        secret_versions=declare_versions(fleet, state),
        reader_roles=fleet.reader_roles,
        withdrawn_webhook_stamp=find_withdrawn_webhook(fleet, state),
        former_hosts=former_hosts,
        spared_hosts=list_spared_hosts(former_hosts, state),
        former_projects=previous.former_projects,
        removed_hosts=_list_removed_hosts(fleet, state),
        project_backups=previous.project_backups,
        unstopped_hosts=previous.unstopped_hosts if unstopped is None else unstopped,
    )


def _hash_operators(fleet: FleetFile) -> str:
    return (
        ""
        if fleet.operators is None
        else hash_text(json.dumps(to_plain(fleet.operators), default=bytes.hex))
    )


def name_selector(fleet: FleetFile) -> str:
    """Return the value of `--env` that selects a fleet in its file's directory, or ""."""
    environment = fleet.environment if fleet.environment != PRODUCTION else ""
    is_project = fleet.owner != owners.FLEET_FILE
    if is_project or fleet.path.name == FLEET_FILE or fleet.path.suffix != ".toml":
        return environment
    return f"{fleet.path.name}:{environment}" if environment else fleet.path.name


def list_origin_keys(fleet: FleetFile, records: Records) -> tuple[str, ...]:
    """Return the keys that the hosts trust: the file's, and those that have signed its builds."""
    return (*fleet.origin_keys, *(key.text for key in records.keys.values()))


def list_former_hosts(layout: Layout, state: RingState) -> tuple[str, ...]:
    """Return the hosts that have just left the file, or that are members or readers still.

    `list_pinned` returns the member IDs of the hosts that a declaration or a layout lists.
    """
    previous = state.fleet.declaration
    if layout.hosts == previous.hosts:
        return previous.former_hosts
    secrets = (item for group in state.facts.groups.values() for item in group.secrets.values())
    remaining = set(state.members).union(*(secret.readers for secret in secrets))
    # The ring forgets a host that is switched off, although that still has the ring key.
    once_listed = list_pinned(previous) | remaining.intersection(previous.former_hosts)
    return tuple(sorted(once_listed - list_pinned(layout)))


def _list_removed_hosts(fleet: FleetFile, state: RingState) -> dict[str, float]:
    """Return when a project's hosts have left it. The commands that do this record no commit."""
    if fleet.owner == owners.FLEET_FILE:
        return {}
    previous = state.fleet.declaration
    times = previous.removed_hosts | dict.fromkeys(previous.hosts, state.facts.now)
    listed = {Login.parse(entry).label for entry in fleet.hosts}
    removed = [entry for entry in times if Login.parse(entry).label not in listed]
    newest = sorted(removed, key=times.__getitem__)[-REMOVED_HOSTS_MAX:]
    return {entry: times[entry] for entry in newest}


def build_sites(fleet: FleetFile) -> dict[str, DeclaredSite]:
    """Return the domains and checks of each service that differs from the defaults."""
    is_project = fleet.owner != owners.FLEET_FILE
    sites = {
        name: DeclaredSite(
            domains=item.site.domains,
            checks_home_page=item.site.checks_home_page,
            is_restricted=item.site.is_restricted,
            has_password=is_project and bool(item.site.requires_password),
            allowed_networks=tuple(item.site.allowed_networks) if is_project else (),
        )
        for name, item in sorted(fleet.services.items())
    }
    return {name: site for name, site in sites.items() if site != DeclaredSite()}


def choose_sources(fleet: FleetFile, state: RingState) -> dict[str, str]:
    """Return each service's former name from `data-from`, or "".

    After `db` is renamed to `store`, `store` keeps the source `db` although the file drops
    `data-from`. If a revert brings `db` back, it gets the source `store`, so the data moves back.
    """
    previous = state.fleet.declaration
    former_names = {name: data.source for name, data in previous.data.items() if data.source}
    later_names = {former: name for name, former in former_names.items()}
    recorded = later_names | former_names
    return {
        name: recorded.get(name, "") if service.data.source is None else service.data.source
        for name, service in fleet.services.items()
    }


def find_predecessor(fleet: FleetFile, state: RingState, service: str) -> str:
    """Return the first removed service that has the package of a new one, or ""."""
    declared = state.fleet.declaration.services
    package = fleet.services[service].spec.ident.family
    removed = () if service in declared else sorted(declared.keys() - fleet.services.keys())
    return next((name for name in removed if declared[name].parse().ident.family == package), "")


def build_data(fleet: FleetWithBackups, state: RingState) -> dict[str, DeclaredData]:
    """Return the data settings by service."""
    sources = choose_sources(fleet, state)
    declared = {}
    for name, service in sorted(fleet.services.items()):
        source = "" if sources[name] in fleet.services else sources[name]
        names = _collect_names(fleet, state, name, source)
        named_at = {item.name: item.since for item in names if not item.until}
        declared[name] = DeclaredData(
            is_disposable=service.data.is_disposable,
            is_separate=service.data.is_separate,
            share=choose_share(fleet, name),
            source=source,
            upgrade_to=find_upgrade(fleet, state, name),
            revert_to=find_former_version(fleet, state, name),
            role_keys=_list_receiving_keys(fleet, state, name, sources[name]),
            former_names=tuple(
                item for item in names if item.until or item.name not in (name, source)
            ),
            named_at=named_at.get(name, 0.0),
            source_named_at=named_at.get(source, 0.0),
        )
    return {name: data for name, data in declared.items() if data != DeclaredData()}


def _collect_names(
    fleet: FleetWithBackups, state: RingState, name: str, source: str
) -> list[FormerName]:
    """Return the names of a service's data, the latest first. Only an ended one can be repeated."""
    previous = state.fleet.declaration

    def list_declared(service: str) -> list[FormerName]:
        data = previous.data.get(service, DeclaredData())
        return [FormerName(service, since=data.named_at), *data.list_former_names()]

    is_source_known = any(item.service == source for item in state.fleet.data)
    record = fleet.read_saved_record(name) if name in fleet.saved else ServiceRecord()
    is_rename_saved = any(item.name == source for item in record.former_names)
    if name in previous.services:
        names = list_declared(name)
    elif source in previous.services or (is_source_known and not is_rename_saved):
        # Unless the data returns to a name, earlier backups under it are another service's.
        names = [*list_declared(source), FormerName(name, since=state.facts.now)]
    else:  # The service is new, the ring is new, or the service returns.
        names = [FormerName(name, since=record.named_at), *record.former_names]
    unique: dict[tuple[str, float], FormerName] = {}
    for item in names:
        is_taken_now = item.name != name and item.name in fleet.services and not item.until
        until = state.facts.now if is_taken_now else item.until
        unique.setdefault((item.name, until), FormerName(item.name, until, item.since))
    return list(unique.values())


def _list_receiving_keys(
    fleet: FleetFile, state: RingState, name: str, source: str
) -> tuple[str, ...]:
    """Return the keys of a service's AWS roles, if it has ever changed its roles or its name.

    The instances of a role share a key pair. Its public key identifies those that may receive the
    service's data.
    """
    previous, roles = state.fleet.declaration, fleet.services[name].roles
    recorded = previous.data.get(name, DeclaredData()).role_keys
    has_new_roles = name in previous.services and previous.services[name].roles != roles
    if not (recorded or source or has_new_roles):
        return ()
    keys = filter(None, map(state.facts.role_keys.get, roles))
    # The host that has described the ring knows all roles' keys only if it has one itself.
    return tuple(sorted(key.public_key for key in keys)) if state.facts.has_role_key else recorded
