"""Render a prepared release with its configuration, group members and binds.

A bind is a dependency on another group, whose members the templates can read. Like release.py, this
module never writes files or starts processes.
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import Any

from hart.config.declared_types import convert_to_declared_types
from hart.config.layers import host_layers, layered
from hart.installed.tree import InstalledPackage
from hart.runtime.database_url import URL_BIND
from hart.runtime.package_view import PackageView
from steadlib.errors import InputError, TemplateError
from supervisor.model.groups.census import Census, GroupMember, with_service_address
from supervisor.model.groups.config import ConfigDocument
from supervisor.model.groups.web_routes import WebRoute, get_memberless_tables, web_routes
from supervisor.model.groups.web_table import has_web_table, without_web_table
from supervisor.model.reverse_proxy import PROXY_GROUP
from supervisor.model.site_access import Restriction, add_restrictions
from supervisor.model.spec.spec import ServiceSpec, Strategy, select_binds
from supervisor.model.template_rendering.core import context
from supervisor.model.template_rendering.core.binds import get_visible_census
from supervisor.model.template_rendering.core.context import TemplateData
from supervisor.model.template_rendering.core.inputs import compute_render_inputs
from supervisor.model.template_rendering.core.membership import build_membership
from supervisor.model.template_rendering.package_schema import load_schema
from supervisor.model.template_rendering.release import (
    PreparedRelease,
    RenderHost,
    Rendering,
    build_web_table,
    defines_web_key,
    merge_and_validate_config,
    redact_error,
    refuse_non_finite,
)
from supervisor.model.template_rendering.secret_values import (
    SecretValues,
    find_secret_files,
    substitute_secrets,
)
from supervisor.model.template_rendering.templates import compute_file_digests


def render_release(
    host: RenderHost,
    spec: ServiceSpec,
    prepared: PreparedRelease,
    *,
    document: ConfigDocument | None,
    census: Census,
    binds: Mapping[str, Sequence[GroupMember]],
    secrets: SecretValues,
    was_leader: bool = False,
    relay_ports: Mapping[str, int] | None = None,
) -> Rendering:
    """Render all of a service's files in memory.

    `was_leader` is true if the process has been configured as the leader, in which case its files
    must also render when there is no leader. `relay_ports` has the ports of the service's relays,
    by group.

    Raise ConfigError, TemplateError or LimitError, without side effects, if rendering fails. Raise
    SecretsUnreadError if the configuration refers to a secret that is not in `secrets`.
    """
    cfg, origins = merge_and_validate_config(host, spec, prepared, document, secrets)
    data = build_context(host, spec, prepared, cfg, census=census, binds=binds, secrets=secrets)
    bind_ports = {
        bind.name: relay_ports[bind.group]
        for bind in spec.binds
        if relay_ports and bind.group in relay_ports and prepared.templates.uses_relay(bind.name)
    }
    data = context.with_relay_ports(data, bind_ports)
    loopback_binds = [
        name for name in binds if binds[name] and prepared.templates.prefers_loopback(name)
    ]
    align_servers = partial(context.align_local_servers, names=loopback_binds, own_sys=data["sys"])
    data["bind"] = align_servers(data["bind"])

    def get_membership(values: TemplateData) -> dict[str, Any]:
        is_habitat_package = not prepared.package.metadata.strict_templates
        lists = build_membership(values, census, binds, is_habitat_package=is_habitat_package)
        return lists | {"bind": align_servers(lists["bind"])}

    membership, has_placeholder_leader = get_membership(data), False
    try:
        try:
            files = prepared.templates.render(data, membership)
        except TemplateError:
            if not was_leader or data["svc"]["leader"] is not None:
                raise
            data = context.without_leader(data)
            membership, has_placeholder_leader = get_membership(data), True
            files = prepared.templates.render(data, membership)
    except InputError as error:
        raise redact_error(host, error, prepared, cfg, secrets) from None
    reload_keys = prepared.schema.reloads() if prepared.schema is not None else set[str]()
    visible_census = get_visible_census(
        select_binds(spec, prepared.declared_binds),
        census,
        host.sys.member_id,
        with_peers=prepared.templates.uses_peers,
    )
    other_data = (host.sys, visible_census, *bind_ports.values())
    inputs = compute_render_inputs(data["cfg"], reload_keys, other_data)
    # The leader's term is the token of its lease, which its process receives as LEADER_TERM.
    term = data["svc"]["leader_term"] if data["svc"]["me"]["leader"] else 0
    digests = compute_file_digests(files, term=term)
    secret_paths = find_secret_files(
        cfg,
        secrets,
        files,
        lambda other: prepared.templates.render({**data, "cfg": other}, membership),
    )
    return Rendering(
        cfg=cfg,
        origins=origins,
        context=data,
        membership=membership,
        binds=binds,
        files=files,
        digests=digests,
        inputs=inputs,
        term=term,
        has_placeholder_leader=has_placeholder_leader,
        secret_paths=secret_paths,
        relayed_groups=frozenset(bind.group for bind in spec.binds if bind.name in bind_ports),
    )


def build_context(
    host: RenderHost,
    spec: ServiceSpec,
    prepared: PreparedRelease,
    cfg: Mapping[str, object],
    *,
    census: Census,
    binds: Mapping[str, Sequence[GroupMember]],
    secrets: SecretValues,
) -> TemplateData:
    """Build a service's template context. Raise SecretsUnreadError for unread secrets."""
    service_env = {
        name: value for name, value in prepared.env.items() if host.environ.get(name) != value
    }
    package = PackageView(
        metadata=prepared.package.metadata,
        path=prepared.package.path,
        svc_path=prepared.service_dir,
        user=prepared.account.user,
        group=prepared.account.group,
        env=service_env,
    )
    # The `web` table configures the reverse proxy. Templates receive it only if the package itself
    # defines a key with that name.
    template_cfg = cfg
    if has_web_table(cfg) and not defines_web_key(prepared):
        template_cfg = without_web_table(cfg)
    template_cfg = add_restrictions(template_cfg, list_proxy_restrictions(host, spec))
    with_secrets = substitute_secrets(f"service {spec.name}", template_cfg, secrets)
    me = with_service_address(build_own_member(host, spec, prepared, cfg), census.network)
    data = context.build_template_context(package, with_secrets, census, me, binds)
    if any(bind.name == URL_BIND for bind in spec.binds):
        data = context.with_database_url(data)
    if prepared.receives_routes:
        data["routes"] = [route.to_template_data() for route in get_proxy_routes(host, census)]
    return data


def refresh_context(
    host: RenderHost,
    spec: ServiceSpec,
    prepared: PreparedRelease,
    rendering: Rendering,
    census: Census,
) -> TemplateData:
    """Return a rendering's context with up-to-date peers, for probes and checks.

    The stored context can be stale, because files that do not refer to peers are not rendered again
    when a peer changes.
    """
    if prepared.templates.uses_peers:
        return rendering.context
    me = with_service_address(build_own_member(host, spec, prepared, rendering.cfg), census.network)
    return {**rendering.context, "svc": context.build_svc_view(census, me)}


def get_proxy_routes(host: RenderHost, census: Census) -> list[WebRoute]:
    """Return the routes for the reverse proxy on this host."""
    tables = get_memberless_tables(census, host.group_configs)
    return web_routes(census, host.sys.member_id, tables, host.replacements.list_renames())


def list_proxy_restrictions(host: RenderHost, spec: ServiceSpec) -> tuple[Restriction, ...]:
    """Return what a service must enforce beside its configuration, if it is the reverse proxy."""
    is_proxy = str(spec.service_group) == PROXY_GROUP
    return host.site_restrictions.list_required() if is_proxy else ()


def build_own_member(
    host: RenderHost, spec: ServiceSpec, prepared: PreparedRelease, cfg: Mapping[str, object]
) -> GroupMember:
    """Build this host's member of the service's group, marked as not yet serving."""
    is_rolling = spec.strategy is Strategy.ROLLING
    return GroupMember(
        group=spec.service_group,
        pkg=prepared.package.ident,
        sys=host.sys,
        exports=context.collect_exports(prepared.package.metadata, cfg),
        serving=False,
        strategy=str(spec.strategy),
        followed_channel=spec.channel if is_rolling else "",
        policy=spec.policy if is_rolling else None,
        web=build_web_table(spec, prepared, cfg),
        has_tunnel_address=spec.private_network,
    )


def read_exports(
    host: RenderHost, spec: ServiceSpec, package: InstalledPackage, document: ConfigDocument | None
) -> dict[str, object]:
    """Return the exports of a service that has not been prepared, without validating them."""
    metadata = package.metadata
    if not metadata.exports:
        return {}
    user_file = host.root.user_config(spec.name)
    layers = host_layers(package.ident, metadata.default_config, spec.name, host.environ, user_file)
    if document is not None:
        layers.append(("group", document.parse_table(spec.service_group)))
    cfg, _ = layered(layers)
    refuse_non_finite(cfg, str(spec.service_group))
    if (schema := load_schema(metadata)) is not None:
        cfg = convert_to_declared_types(cfg, schema)
    return context.collect_exports(metadata, cfg)
