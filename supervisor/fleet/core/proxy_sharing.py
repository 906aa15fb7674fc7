"""Decide which hosts need the reverse proxy for the sites of each owner.

All *owners*, the fleet file and the projects' environments, share one proxy on a host. The fleet
file declares it as a service. A project only needs it, and has no step for it: a host starts it
unless it runs, and the command changes the rules of the project's own sites.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator

from supervisor.fleet.core.declaration import Declaration
from supervisor.model.reverse_proxy import WEB_SERVER
from supervisor.model.site_access import NETWORKS_KEY, NO_PASSWORD_YET, PASSWORD_KEY, Restriction


def list_proxy_roles(declaration: Declaration) -> set[str]:
    if (proxy := declaration.services.get(WEB_SERVER)) is not None:
        return set(proxy.roles)
    sites = (name for name, site in declaration.sites.items() if site.domains)
    return {role for name in sites for role in declaration.services[name].roles}


def list_proxy_hosts(declarations: Iterable[Declaration]) -> set[str]:
    """Return the IDs of the listed hosts on which any of the declarations needs the proxy."""
    member_ids = set[str]()
    for declaration in declarations:
        roles = list_proxy_roles(declaration)
        hosts = (host for host in declaration.hosts.values() if not roles.isdisjoint(host.roles))
        member_ids.update(host.member_id for host in hosts if host.member_id)
    return member_ids


def list_declared_restrictions(declaration: Declaration) -> Iterator[Restriction]:
    """Yield the restrictions of a project's sites. Only the proxy's table has the hashes."""
    for name, site in declaration.sites.items():
        if site.has_password:
            yield Restriction(name, PASSWORD_KEY, NO_PASSWORD_YET)
        if site.allowed_networks:
            yield Restriction(name, NETWORKS_KEY, list(site.allowed_networks))
