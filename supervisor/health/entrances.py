"""List the domains and the published ports at which visitors must be able to reach a fleet.

No host can test its own firewall or the public DNS, so a command visits these from its machine.

The *verdict* says for each *requirement* of the fleet file whether it is met. An unmet one has an
`Observation` as its result. An *idle* port is one that a service does not use for TCP.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from typing import Any

from msgspec.structs import replace

from hart.metafiles import port_number
from supervisor.certificates.validity import find_certificate
from supervisor.fleet.core.declaration import DeclaredSite
from supervisor.fleet.core.entrances import Entrances, PublicHost, PublicPort, PublicSite
from supervisor.fleet.core.group_comparison import read_table
from supervisor.fleet.fleet_view import FleetView
from supervisor.health.check_report_fact import read_report
from supervisor.health.core.judgement import Verdict
from supervisor.health.core.observations import Observation
from supervisor.health.core.requirements import Need
from supervisor.health.site_checks import read_certificates
from supervisor.model.groups.census import GroupMember
from supervisor.model.groups.web_table import choose_web_port
from supervisor.model.reverse_proxy import MAINTENANCE_KEY, PROXY_GROUP
from supervisor.model.site_access import NETWORKS_KEY, get_rules
from supervisor.model.spec.load_balancer import LoadBalancer
from supervisor.model.spec.publication import PUBLIC_SOURCES
from supervisor.model.spec.spec import ServiceGroup
from supervisor.model.template_rendering.disclosure import parse_port
from supervisor.service.site_probe import HTTP_PORT, HTTPS_PORT


def list_entrances(view: FleetView, verdict: Verdict) -> Entrances:
    """Return what is worth a visit. Whatever fails on its own host has been reported already."""
    if not view.declaration.checks_from_outside:
        return Entrances()
    met = [item for item, result in verdict.results.items() if not isinstance(result, Observation)]
    site_hosts: dict[tuple[str, str], list[str]] = {}
    for requirement in met:
        if requirement.need is Need.SITE:
            site_hosts.setdefault((requirement.group, requirement.topic), []).append(
                requirement.host
            )
    unmet = verdict.results.keys() - set(met)
    failing_domains = {item.topic for item in unmet if item.need is Need.SITE}
    listening = {(item.group, item.host) for item in met if item.need is Need.PORTS}
    ports = [item for item in _list_ports(view) if (item.group, item.host) in listening]
    if not site_hosts and not ports:
        return Entrances(balancer_url=view.declaration.balancer_url)
    config = read_table(view.states.get_current_config(ServiceGroup.parse(PROXY_GROUP)).text)
    entries = {host.member_id: key for key, host in view.declaration.hosts.items()}
    specs = (service.parse() for service in view.declaration.services.values())
    return Entrances(
        hosts={
            host.label: PublicHost(
                entry=entries.get(host.member_id, ""),
                address=host.address,
                other_addresses=read_report(view.host, host.member_id, view.owner).addresses,
            )
            for host in view.hosts
        },
        sites=[
            replace(site, is_complete=site.domain not in failing_domains)
            for site in _describe_sites(view, site_hosts, config)
        ],
        ports=ports,
        http_port=port_number(str(config.get("http-port"))) or HTTP_PORT,
        https_port=port_number(str(config.get("https-port"))) or HTTPS_PORT,
        has_front=bool(config.get("trusted-proxies")) or any(spec.load_balancers for spec in specs),
        balancer_url=view.declaration.balancer_url,
    )


def _describe_sites(
    view: FleetView, site_hosts: Mapping[tuple[str, str], list[str]], config: Mapping[str, Any]
) -> Iterator[PublicSite]:
    certificates = read_certificates(view.host, PROXY_GROUP)
    for (group, domain), hosts in site_hosts.items():
        name = group.partition(".")[0]
        settings = view.declaration.sites.get(name, DeclaredSite())
        certificate = find_certificate(certificates, domain)
        members = view.host.census.serving_members(group)
        paths = next((member.web.paths for member in members if member.web), ("/",))
        rules = get_rules(config, name)
        is_in_maintenance = rules.get(MAINTENANCE_KEY)
        yield PublicSite(
            group=group,
            domain=domain,
            path="/" if "/" in paths else paths[0],
            hosts=tuple(hosts),
            fingerprint=(certificate.fingerprint or "") if certificate is not None else "",
            checks_page="/" in paths and settings.checks_home_page and not is_in_maintenance,
            is_restricted=settings.is_restricted and bool(rules.get(NETWORKS_KEY)),
        )


def _list_ports(view: FleetView) -> Iterator[PublicPort]:
    """Yield the ports that visitors use directly. On AWS, they reach only the load balancer."""
    aws_roles = {role for role, table in view.declaration.roles.items() if "aws" in table}
    listed_ids = {host.member_id for host in view.declaration.hosts.values()}
    labels = {
        host.member_id: host.label
        for host in view.hosts
        if host.member_id in listed_ids or aws_roles.isdisjoint(host.roles)
    }
    for service in view.declaration.services.values():
        spec = service.parse()
        numbers = {item.port for item in spec.publish if item.source in PUBLIC_SOURCES}
        for member in view.host.census.serving_members(spec.service_group) if numbers else ():
            ports = {number or choose_web_port(member.exports) for number in numbers}
            idle_ports = read_report(view.host, member.sys.member_id, view.owner).idle_ports
            balanced_ports = {_find_target_port(item, member) for item in spec.load_balancers}
            if host := labels.get(member.sys.member_id):
                for port in sorted(ports - balanced_ports - {0, *idle_ports}):
                    yield PublicPort(group=str(spec.service_group), host=host, port=port)


def _find_target_port(balancer: LoadBalancer, member: GroupMember) -> int:
    """Return the port to which a load balancer connects. A firewall may close it to others."""
    option = balancer.option("port")  # A number, or the name of an export.
    return parse_port(member.exports.get(option, option)) or choose_web_port(member.exports)
