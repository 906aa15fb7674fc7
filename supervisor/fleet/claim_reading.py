"""Read the claims of the ring's services: their names, ports and routes (see core/claims.py).

A service claims what its members use now, what its group would return to, and what it is changing
to. A removed service keeps its claim while its change may still bring it back.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress

from msgspec.structs import replace

from hart.metafiles import port_number
from steadlib.errors import NotFoundError, joined
from supervisor.api.host import Host
from supervisor.fleet.core import claims
from supervisor.fleet.core.claims import Claim
from supervisor.fleet.core.declaration import Declaration, parse_spec
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.core.owner_lookup import iter_documents
from supervisor.fleet.fleet_view import FleetView
from supervisor.fleet.former_projects import list_unconverted
from supervisor.fleet.group_edits import WantedGroup
from supervisor.fleet.secrets.rules import list_hosts_with_roles
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.disclosure import parse_port


def list_claims(host: Host) -> list[Claim]:
    """Return the claims of all owners, and those of the services that were loaded by hand."""
    views = (FleetView(host, document) for document in iter_documents(host.records))
    declared = [claim for view in views for claim in _iter_owner_claims(view)]
    names = {WEB_SERVER, *(claim.service for claim in declared)}
    groups = map(ServiceGroup.parse, sorted(host.census.groups))
    undeclared = [group for group in groups if group.service not in names]
    by_hand = [_read_claim(host, group, None, (), ()) for group in undeclared]
    taken = names.union(claim.service for claim in by_hand if claim.hosts)
    stopped = (_read_stopped_claim(host, name) for name in list_unconverted(host) - taken)
    return [*declared, *by_hand, *stopped]


def _read_stopped_claim(host: Host, service: str) -> Claim:
    """Return the claim of a project that Stead 0.5.0 has stopped, and thereby unloaded."""
    group = ServiceGroup.parse(f"{service}.default")
    texts = []
    with suppress(NotFoundError):
        texts = [config.text] if (config := host.proposer.latest_config(group)) else []
    ports, routes = _read_configs(Declaration(), service, texts)
    claim = _read_claim(host, group, None, ports, routes)
    return replace(claim, hosts=frozenset([host.sys.member_id]))


def _iter_owner_claims(view: FleetView) -> Iterator[Claim]:
    retained_names = view.list_retained()
    specs = {
        name: service.spec
        for change in view.content.changes
        for name, service in change.retained_services.items()
        if name in retained_names
    }
    specs |= {name: service.spec for name, service in view.declaration.services.items()}
    specs.pop(WEB_SERVER, None)  # All owners share it.
    for name, text in sorted(specs.items()):
        spec, states = parse_spec(text), view.states
        group = spec.service_group
        good = states.find_config(group, states.get_good_state(group))
        declared = view.read_record(str(group)).declared_config
        current = states.get_current_config(group)
        # A stopped service returns to nothing, so an operator can release its domains by hand.
        documents = filter(None, (good, current, declared) if spec.should_run else (current,))
        # A new group has no good configuration, and will never run with its package's port.
        texts = [document.text for document in documents if document.version] or [""]
        ports, routes = _read_configs(view.declaration, name, texts)
        claim = _read_claim(view.host, group, view.owner, ports, routes)
        yield replace(claim, hosts=claim.hosts | _list_hosts(view, view.declaration, name))
    for name in claims.list_claimed_names(view.declaration):
        if name not in specs:  # The file only configures its group.
            yield Claim(service=name, owner=view.owner)


def _read_configs(
    declaration: Declaration, name: str, texts: Iterable[str]
) -> tuple[set[int], set[str]]:
    default_port = declaration.needs.get(name, PackageNeeds(release="")).port
    ports, routes = set[int](), set[str]()
    for config in map(read_table, texts):
        if port := parse_port(config.get("port")) or default_port:
            ports.add(port)
        routes |= claims.read_routes(config)
    return ports, routes


def _read_claim(
    host: Host, group: ServiceGroup, owner: str | None, ports: Iterable[int], routes: Iterable[str]
) -> Claim:
    """Return a claim with these ports and routes, and with those of the group's members."""
    members = [member for member in host.census.members(group) if not member.is_removed]
    exported = (port_number(str(member.exports.get("port"))) for member in members)
    tables = {member.web for member in members if member.web is not None}
    return Claim(
        service=group.service,
        owner=owner,
        hosts=frozenset(member.sys.member_id for member in members),
        ports=frozenset(ports).union(filter(None, exported)),
        routes=frozenset(routes).union(*map(claims.list_routes, tables)),
    )


def _list_hosts(view: FleetView, declaration: Declaration, name: str) -> set[str]:
    roles = set(declaration.services[name].roles if name in declaration.services else ())
    claiming = {host.member_id for host in view.hosts if not roles.isdisjoint(host.claimed_roles)}
    return claiming.union(list_hosts_with_roles(declaration, roles))


def refuse_taken_claims(
    view: FleetView, declaration: Declaration, groups: Mapping[str, WantedGroup]
) -> None:
    """Raise ConflictError for what another owner has claimed, perhaps since the client's plan."""
    if not view.other_declarations:
        return
    wanted = []
    for name in claims.list_claimed_names(declaration):
        configs = (item.config for item in groups.values() if item.group.service == name)
        ports, routes = _read_configs(declaration, name, configs)
        wanted.append(
            Claim(
                service=name,
                owner=view.owner,
                hosts=frozenset(_list_hosts(view, declaration, name)),
                ports=frozenset(ports),
                routes=frozenset(routes),
            )
        )
    ignored_owners = (None, *declaration.former_projects)
    declared = [claim for claim in list_claims(view.host) if claim.owner not in ignored_owners]
    host_names = {host.member_id: host.label for host in view.hosts}
    if conflicts := list(claims.find_conflicts(wanted, declared, view.owner)):
        raise joined([conflict.build_error(host_names) for conflict in conflicts])
