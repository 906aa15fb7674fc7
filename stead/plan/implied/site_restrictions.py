"""Derive the reverse proxy's rules that restrict a site, from `allow-from` and `password`.

- The file says that a site has a password, and `stead password` sets its hash in the ring. Without
  a stored hash, as after the loss of all hosts, the site gets one that no password matches.
- A password that no file has set is removed only by `password = false`.
- A rollback removes no password, and is refused if it would open a way around one.
- A former site keeps its restrictions, because it serves until its change has succeeded.

`stated` has the values of the proxy's own [config] table, which may contain a hash too.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping

from stead.missing_lines import MissingLine
from stead.plan.implied.inputs import Implied, Inputs, KeyPath
from stead.plan.implied.project_listeners import listens_on_loopback
from stead.plan.renamed_sites import find_former_site
from steadlib.errors import ConfigError
from supervisor.fleet.core.declaration import ConfigScope
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import (
    NETWORKS_KEY,
    NO_PASSWORD_YET,
    PASSWORD_KEY,
    RESTRICTIONS,
    get_password_path,
)
from supervisor.model.spec.publication import PUBLIC_SOURCES
from supervisor.model.spec.spec import ServiceSpec


def imply_restrictions(
    inputs: Inputs, stated: Mapping[KeyPath, object], *, is_rollback: bool
) -> Implied:
    if not inputs.fleet.proxy_roles:
        return Implied()
    rules = dict(_list_retained_rules(inputs, is_rollback=is_rollback))
    for name, service in inputs.fleet.services.items():
        site, path = service.site, get_password_path(name)
        _require_closed_port(inputs, name)
        if is_rollback and path not in stated:
            _refuse_reopened_port(inputs, name)
        if site.allowed_networks:
            rules["sites", name, NETWORKS_KEY] = list(site.allowed_networks)
        if site.requires_password is None:
            continue
        if path in stated:
            cause = f'has password, and [config."{PROXY_GROUP}"] has its {PASSWORD_KEY} too'
            raise ConfigError(inputs.locate(name), cause, next="remove one of them")
        stored_hash = inputs.read_proxy_setting(path) or ""
        if site.requires_password:
            rules[path] = stored_hash or NO_PASSWORD_YET
        else:
            rules[path] = stored_hash if is_rollback else ""
    return Implied(values={PROXY_GROUP: rules})


def _is_closed(spec: ServiceSpec) -> bool:
    return spec.isolate and PUBLIC_SOURCES.isdisjoint(map(str, spec.publish))


def _refuse_reopened_port(inputs: Inputs, name: str) -> None:
    """Refuse a rollback that keeps a site's password, but opens the service's own port."""
    service = inputs.fleet.services[name]
    present_name = find_former_site(inputs.fleet, inputs.state, name) or name
    declared = inputs.state.fleet.declaration.services.get(present_name)
    has_password = service.site.domains and inputs.read_proxy_setting(
        get_password_path(present_name)
    )
    if has_password and declared and _is_closed(declared.parse()) and not _is_closed(service.spec):
        raise ConfigError(
            inputs.locate(name),
            "would open its own port, where visitors could bypass the site's password",
            next="revert the commit, keep isolate = true or set password = false, and run "
            "stead apply",
        )


def _require_closed_port(inputs: Inputs, name: str) -> None:
    service = inputs.fleet.services[name]
    site = service.site
    if site.is_restricted and not (_is_closed(service.spec) or listens_on_loopback(inputs, name)):
        key = "password" if site.requires_password else NETWORKS_KEY
        raise ConfigError(
            inputs.locate(name),
            f"has {key}, which visitors could bypass because its own port is open",
            next="set isolate = true, and do not publish the service to everyone",
        )


def _list_retained_rules(inputs: Inputs, *, is_rollback: bool) -> Iterator[tuple[KeyPath, object]]:
    """Yield the restrictions of former sites, and the passwords that a rollback would remove.

    The file of a rollback may be older than the key `password`, although its site had one.
    """
    scope = inputs.state.fleet.declaration.config_scopes.get(PROXY_GROUP, ConfigScope())
    for path in scope.implied_keys:
        if path[0] != "sites" or path[-1] not in RESTRICTIONS:
            continue
        service = inputs.fleet.services.get(path[1])
        is_former_site = service is None or not service.site.domains
        is_retained = is_former_site or (is_rollback and path[-1] == PASSWORD_KEY)
        if is_retained and (value := inputs.read_proxy_setting(path)):
            yield path, value


def find_password_lines(inputs: Inputs, stated: Mapping[KeyPath, object]) -> Iterator[MissingLine]:
    """Yield a line for each site whose password exists only in the ring."""
    file_keys = inputs.state.get_group(PROXY_GROUP).file_keys
    for name, service in inputs.fleet.services.items():
        site, path = service.site, get_password_path(name)
        is_declared = site.requires_password is not None or path in stated
        if not site.domains or is_declared or list(path) in file_keys:
            continue
        if inputs.read_proxy_setting(path):
            yield build_password_line(inputs.fleet.name_table(f"service.{name}"), name)


def build_password_line(table: str, service: str) -> MissingLine:
    return MissingLine(
        table=table,
        line="password = true",
        reason=f"the file does not declare the password of {service}, so new hosts would serve the "
        "site to everyone",
        alternative="password = false to make the site public",
    )
