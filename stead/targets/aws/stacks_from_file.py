"""Derive the settings of a fleet's stacks from its file, and what the stacks imply for the file.

A *link* lets the instances of one role connect to those of another. The *target* is the one service
to which the load balancer forwards. An apply first deploys the result of `keep_until_applied`,
which has both the old and the new resources, and drops the old ones once the services have moved.
"""

from __future__ import annotations

import dataclasses
import re
from collections.abc import Collection, Iterable, Iterator, Mapping, Sequence
from itertools import product
from typing import Final

from msgspec.structs import replace

from hart.runtime.postgresql_variant import POSTGRESQL
from stead.aws.fleet_roles import list_roles
from stead.aws.template.network import VPC_CIDR
from stead.aws.template.options import find_arch
from stead.aws.template.stack_record import Domain, StackSettings, Target, name_hosts_stack
from stead.files.aws_roles import AwsRole, AwsSettings
from stead.files.backup_and_data_settings import PLACE_SUFFIX
from stead.files.fleet_file import FleetFile
from stead.hosts.site_settings import NO_AUTHORITY
from steadlib.errors import ConflictError, FormatError
from supervisor.backups.log_catalog import LOG_SUFFIX
from supervisor.base.domain_names import can_be_certified
from supervisor.fleet.core.declaration import DeclaredService
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.spec import ServiceGroup

TARGET_GROUP: Final = "aws-target-group"
PROXY_PORT: Final = 80
PORT_MAX: Final = 65535
CERTIFICATE_NAMES_MAX: Final = 10  # The default quota of ACM.
# A change of these would replace all instances at the same time.
PERMANENT_SETTINGS: Final = {
    "arch": "the architecture of its instance types",
    "zones": "zones",
    "nat_gateways": "nat_gateways",
}


def list_certified_domains(fleet: FleetFile) -> list[str]:
    return sorted(filter(can_be_certified, fleet.domains))


def build_settings(fleet: FleetFile, domains: Sequence[Domain]) -> StackSettings:
    """Return the settings that a file asks for, or raise FormatError."""
    aws, roles = fleet.aws or AwsSettings(), list_roles(fleet)
    if fleet.certificates not in ("", NO_AUTHORITY):
        cause = "names a certificate authority, but the load balancer gets its certificate from ACM"
        raise FormatError(f"{fleet.source} [fleet]", cause, next="remove certificates")
    architectures = (find_arch(role.instance_type) for role in roles)
    return StackSettings(
        ring=fleet.name,
        roles=roles,
        arch=next(filter(None, architectures), "x86-64"),
        image=aws.image,
        zones=aws.zones,
        nat_gateways=aws.nat_gateways,
        generation=aws.generation,
        has_depot=not fleet.depot_url,
        links=tuple(sorted(set(list_links(fleet, fleet.aws_roles, {})))),
        target=choose_target(fleet),
        domains=tuple(domains),
        has_certificate=bool(domains) and fleet.certificates != NO_AUTHORITY,
        log_archives=tuple(list_log_archives(fleet)),
    )


def list_log_archives(fleet: FleetFile) -> Iterator[str]:
    """Yield the paths of the log archives that the file keeps in the fleet's own bucket."""
    if fleet.backups.place or fleet.backups.is_declined:
        return
    for name, service in sorted(fleet.services.items()):
        plan = fleet.plans.get(name)
        package = plan.directory.name if plan else service.spec.ident.name
        if package == POSTGRESQL and not (service.data.is_disposable or service.data.is_separate):
            yield f"{fleet.name}{PLACE_SUFFIX}/{name}{LOG_SUFFIX}"


def list_links(
    fleet: FleetFile, aws_roles: Collection[str], declared: Mapping[str, DeclaredService]
) -> Iterator[tuple[str, str]]:
    """Yield each pair of roles of which the first connects to a service of the second.

    A service counts as running on its `declared` roles too, as it does while it moves.
    """
    roles: dict[str, set[str]] = {}
    for name, service in fleet.services.items():
        earlier = declared.get(name) or declared.get(service.data.source or name)
        roles[name] = {*service.roles, *(earlier.roles if earlier else ())}.intersection(aws_roles)
    for name, service in fleet.services.items():
        # The members of one group also connect to each other.
        servers = [name, *(bind.group.partition(".")[0] for bind in service.spec.binds)]
        if name == WEB_SERVER:
            servers += [site for site, item in fleet.services.items() if item.site.domains]
        for server in servers:
            pairs = product(roles[name], roles.get(server, ()))
            yield from ((client, other) for client, other in pairs if client != other)


def choose_target(fleet: FleetFile) -> Target | None:
    """Return the reverse proxy of the sites, or the service that names the stack's target group."""
    ports = {WEB_SERVER: read_proxy_port(fleet)} if fleet.domains else {}
    for name, service in fleet.services.items():
        for balancer in service.spec.load_balancers:
            own_name = re.fullmatch(rf"{fleet.name}-([1-9][0-9]{{0,4}})", balancer.name)
            if balancer.kind == TARGET_GROUP and own_name and int(own_name[1]) <= PORT_MAX:
                ports[name] = int(own_name[1])
    if len(ports) > 1:
        raise FormatError(
            fleet.source,
            f"puts {' and '.join(sorted(ports))} behind the load balancer, which has one target",
            next="give the services domains instead of load_balancers",
        )
    for name, port in ports.items():
        roles = tuple(role for role in fleet.services[name].roles if role in fleet.aws_roles)
        return Target(service=name, port=port, roles=roles) if roles else None
    return None


def read_proxy_port(fleet: FleetFile) -> int:
    port = fleet.desired.config.get(ServiceGroup.parse(PROXY_GROUP), {}).get("http-port")
    return port if isinstance(port, int) else PROXY_PORT


def require_same_network(old: StackSettings, new: StackSettings) -> None:
    for key, title in PERMANENT_SETTINGS.items():
        if getattr(old, key) != getattr(new, key):
            raise ConflictError(
                f"stack {name_hosts_stack(old.ring)}",
                f"cannot change {title} from {getattr(old, key)} to {getattr(new, key)}",
                next="undo that edit; or run stead down, which keeps the volumes and backups",
            )


def keep_until_applied(
    old: StackSettings, new: StackSettings, moving_links: Iterable[tuple[str, str]] = ()
) -> StackSettings:
    """Return the new settings, with what the running services need until they have changed."""
    roles = {role.name: role for role in old.roles}
    roles |= {role.name: keep_hosts(roles.get(role.name, role), role) for role in new.roles}
    target, next_target = keep_target(old, new.target)
    public = new if new.domains else old  # Removed domains keep their certificate for now.
    # If the port changes while HTTPS is added, the new listener can use the next target at once,
    # because it has no visitors yet (`is_https_next`).
    gains_https = new.has_certificate and not old.has_certificate
    is_moving = bool(target and new.target and target.port != new.target.port)
    keeps_https_next = old.is_https_next and public.has_certificate
    return replace(
        new,
        roles=tuple(role for _, role in sorted(roles.items())),
        has_depot=old.has_depot or new.has_depot,
        links=tuple(sorted({*old.links, *new.links, *moving_links})),
        target=target,
        next_target=next_target,
        is_https_next=(is_moving and gains_https) or keeps_https_next,
        domains=keep_domains(old.domains, new.domains),
        has_certificate=public.has_certificate,
    )


def keep_target(old: StackSettings, new: Target | None) -> tuple[Target | None, Target | None]:
    """Return the target that gets the requests while the services change, and its successor."""
    if new is None or old.target is None:
        return new or old.target, old.next_target
    for earlier in old.targets:
        if earlier.port == new.port:
            new = replace(new, roles=tuple(sorted({*earlier.roles, *new.roles})))
    return (new, old.next_target) if new.port == old.target.port else (old.target, new)


def keep_domains(old: Sequence[Domain], new: Sequence[Domain]) -> tuple[Domain, ...]:
    """Return the new domains, and the old ones that their certificate can cover too."""
    if set(new).issubset(old):
        return tuple(old)  # The certificate stays.
    names = {domain.name for domain in new}
    # Without a zone, a name may no longer have the record that validates it.
    domains = (*new, *(item for item in old if item.name not in names and item.zone_id))
    return tuple(new) if len(domains) > CERTIFICATE_NAMES_MAX else domains


def keep_hosts(old: AwsRole, new: AwsRole) -> AwsRole:
    """Return a role without its decrease of hosts, since their data may have yet to move."""
    if new.hosts >= old.present_hosts:
        return new
    if new.volume_gib and not old.volume_gib:  # Further hosts would have no volume.
        return new if new.hosts else old
    return replace(new, numbers={**new.numbers, "leaving_hosts": old.present_hosts - new.hosts})


def imply_from_stack(fleet: FleetFile, settings: StackSettings, backup_location: str) -> FleetFile:
    """Return the file with the backups and the load balancer that the stacks provide."""
    if not fleet.backups.place and not fleet.backups.is_declined:
        place = f"{backup_location}/{fleet.name}{PLACE_SUFFIX}"
        fleet = replace(fleet, backups=replace(fleet.backups, place=place))
    if (target := settings.target) is None:
        return fleet
    if fleet.trusted_proxies is None:
        fleet = replace(fleet, trusted_proxies=(VPC_CIDR,))
    if not fleet.domains:
        return fleet
    spec, name = fleet.services[WEB_SERVER].spec, f"{fleet.name}-{target.port}"
    if all(balancer.name != name for balancer in spec.load_balancers):
        balancer = LoadBalancer.parse(f"{TARGET_GROUP}:{name},port={target.port}")
        spec = dataclasses.replace(spec, load_balancers=(*spec.load_balancers, balancer))
    return replace(fleet.with_specs({WEB_SERVER: spec}), certificates=NO_AUTHORITY)
