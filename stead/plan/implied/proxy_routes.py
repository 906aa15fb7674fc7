"""Derive the configuration of sites and proxies from `domains` and the keys beside it.

- A site gets its routes, and its allowed hosts if its package reads them.
- The reverse proxy gets each site's canonical domain. site_restrictions.py has its other rules.
- The proxy also has rules that the file cannot state, such as a maintenance page or those of a
  project. Its [config] table therefore owns only its own keys, unlike that of other groups.
- `trusted-proxies` goes to the reverse proxy, and to the packages nginx and haproxy.

A *site* is a service with `domains`. For `shop`, its own group gets `web.domains`, and the proxy's
group gets rules such as `sites.shop.canonical-domain`. Its *allowed hosts* are variables like
Django's ALLOWED_HOSTS. An `Implied` holds such values by group and key path.

`inputs` has the file, the ring's state and the *needs* that each package declares. A key's value is
*stated* in the file, *stored* in the ring, or *chosen* by the user in either place. `inputs.offer`
implies a value unless the user has chosen one.
"""

from __future__ import annotations

from collections.abc import Iterator

from msgspec.structs import replace

from hart.ident import Ident
from hart.runtime.allowed_hosts import format_allowed_hosts
from stead.files.fleet_file import FleetFile
from stead.plan.configuration import read_config
from stead.plan.implied.inputs import Implied, Inputs, KeyPath
from stead.plan.placement import place_services
from stead.plan.ring_state import RingState
from steadlib.errors import ConfigError, ConflictError
from steadlib.listing import summarize_names
from supervisor.fleet.core.owners import FLEET_FILE
from supervisor.fleet.core.proxy_sharing import list_proxy_hosts
from supervisor.model.groups.config_form import flatten_leaves
from supervisor.model.groups.web_table import WEB_KEY, has_domains
from supervisor.model.reverse_proxy import PROXY_GROUP, PROXY_PACKAGE, PROXY_PACKAGES, WEB_SERVER
from supervisor.model.spec.spec import ServiceGroup


def split_proxy_settings[Fleet: FleetFile](fleet: Fleet, state: RingState) -> tuple[Fleet, Implied]:
    """Take the proxy's [config] table out of a file, and return its keys as implied values.

    As a table, it would replace the proxy's whole configuration. It stays one without any sites.
    """
    tables = dict(fleet.desired.config)
    table = tables.pop(ServiceGroup.parse(PROXY_GROUP), None)
    has_sites = fleet.domains or list_proxy_hosts(state.fleet.other_declarations)
    if table is None or not has_sites:
        return fleet, Implied()
    values = {path: value for path, value in flatten_leaves(table).items() if value != {}}
    settings = Implied(values={PROXY_GROUP: values})
    return replace(fleet, desired=replace(fleet.desired, config=tables)), settings


def imply_routes(inputs: Inputs) -> Iterator[Implied]:
    fleet = inputs.fleet
    _refuse_to_strand_routes(inputs)
    if fleet.trusted_proxies is not None and fleet.owner != FLEET_FILE and fleet.domains:
        yield Implied(values={PROXY_GROUP: {("trusted-proxies",): list(fleet.trusted_proxies)}})
    for name, service in fleet.services.items():
        needs = inputs.needs.get(name)
        package = Ident.parse(needs.release).name if needs else service.spec.ident.name
        if fleet.trusted_proxies is not None and package in PROXY_PACKAGES:
            yield inputs.offer(name, {("trusted-proxies",): list(fleet.trusted_proxies)})
        if service.site.domains:
            yield from _imply_site(inputs, name)
            yield _imply_redirect(inputs, name)


def _refuse_to_strand_routes(inputs: Inputs) -> None:
    """Refuse to take the proxy from a host on which a service outside the file has domains."""
    state, declaration = inputs.state, inputs.state.fleet.declaration
    former_hosts = place_services(declaration, state).get(WEB_SERVER, set())
    leaving = former_hosts - inputs.hosts.get(WEB_SERVER, set())
    # A host keeps the proxy for the sites of a project.
    leaving -= list_proxy_hosts(state.fleet.other_declarations)
    retained = (name for change in state.fleet.open_changes for name in change.removals)
    known = {*declaration.services, *inputs.fleet.services, *retained}
    for group, facts in state.facts.groups.items():
        hosts = set(filter(state.is_reachable, leaving.intersection(facts.members)))
        is_foreign = group.partition(".")[0] not in known
        if hosts and is_foreign and has_domains(read_config(facts)):
            raise ConflictError(
                inputs.fleet.source,
                f"would stop the reverse proxy on {summarize_names(state.name_members(hosts))}, "
                f"where it also serves {group}",
                next=f'keep it there, in [service.{WEB_SERVER}] with ident = "{PROXY_PACKAGE}"',
            )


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
        former_value = format_allowed_hosts(inputs.read_stored(name, (WEB_KEY, "domains")) or ())
        is_stated = inputs.read_stated(name, path) is not None
        if not is_stated and inputs.read_chosen(name, path) == former_value:
            # The stored value looks like the user's, but `stead up` has derived it likewise.
            yield Implied(values={group: {path: hosts}})
        else:
            yield inputs.offer(name, {path: hosts})


def _imply_redirect(inputs: Inputs, name: str) -> Implied:
    domain = inputs.fleet.services[name].site.canonical_domain
    rules: dict[KeyPath, object] = {("sites", name, "canonical-domain"): domain} if domain else {}
    return Implied(values={PROXY_GROUP: rules})
