"""Derive the configuration of sites and proxies from `domains` and the keys beside it.

- A site gets its routes, and its allowed hosts if its package reads them.
- The reverse proxy gets each site's rules. Other rules, such as a password, are left alone.
- `trusted-proxies` goes to the reverse proxy, and to the packages nginx and haproxy.
"""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from hart.ident import Ident
from hart.runtime.allowed_hosts import format_allowed_hosts
from stead.fleet.implied.settings import Implied, Inputs, KeyPath
from steadlib.errors import ConfigError
from supervisor.model.groups.web_table import WEB_KEY
from supervisor.model.reverse_proxy import PROXY_GROUP, WEB_SERVER
from supervisor.model.spec.publication import PUBLIC_SOURCES

PROXY_PACKAGES: Final = (WEB_SERVER, "nginx", "haproxy")


def imply_routes(inputs: Inputs) -> Iterator[Implied]:
    fleet = inputs.fleet
    for name, service in fleet.services.items():
        needs = inputs.needs.get(name)
        package = Ident.parse(needs.release).name if needs else service.spec.ident.name
        if fleet.trusted_proxies is not None and package in PROXY_PACKAGES:
            yield inputs.offer(name, {("trusted-proxies",): list(fleet.trusted_proxies)})
        if service.site.domains:
            yield from _imply_site(inputs, name)
            yield _imply_rules(inputs, name)


def _imply_site(inputs: Inputs, name: str) -> Iterator[Implied]:
    site, group = inputs.fleet.services[name].site, inputs.get_group(name)
    needs = inputs.needs.get(name)
    if inputs.read_stated(name, (WEB_KEY,)) is not None:
        cause = f'has domains, and [config."{group}"] has routes in {WEB_KEY} too'
        raise ConfigError(inputs.locate(name), cause, next=f"remove {WEB_KEY} from that table")
    if needs is not None and not needs.has_exports:
        cause = "has domains, but its plan does not export a port"
        raise ConfigError(inputs.locate(name), cause, next="add the port to [exports] in the plan")
    routes: dict[KeyPath, object] = {(WEB_KEY, "domains"): list(site.domains)}
    if site.paths:
        routes[WEB_KEY, "paths"] = list(site.paths)
    yield Implied(values={group: routes})
    hosts = format_allowed_hosts(site.domains)
    for variable in needs.allowed_hosts if needs is not None else ():
        path = ("env", variable)
        former_hosts = format_allowed_hosts(inputs.read_stored(name, (WEB_KEY, "domains")) or ())
        if (
            inputs.read_stated(name, path) is None
            and inputs.read_chosen(name, path) == former_hosts
        ):
            yield Implied(values={group: {path: hosts}})  # A project has derived the same value.
        else:
            yield inputs.offer(name, {path: hosts})


def _imply_rules(inputs: Inputs, name: str) -> Implied:
    service = inputs.fleet.services[name]
    site, spec = service.site, service.spec
    is_closed = spec.isolate and PUBLIC_SOURCES.isdisjoint(map(str, spec.publish))
    if site.allowed_networks and not is_closed:
        raise ConfigError(
            inputs.locate(name),
            "has allow-from, which visitors could bypass because its own port is open",
            next="set isolate = true, and do not publish the service to everyone",
        )
    rules: dict[KeyPath, object] = {}
    if site.canonical_domain:
        rules["sites", name, "canonical-domain"] = site.canonical_domain
    if site.allowed_networks:
        rules["sites", name, "allow-from"] = list(site.allowed_networks)
    return Implied(values={PROXY_GROUP: rules})
