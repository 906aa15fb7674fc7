"""Find the backing services that a package needs and plan how to run them on this host.

A backing service is a dependency such as PostgreSQL or Redis, called a *need* in messages. A
package declares it as a *bind*, which the service's spec file connects to a service group.
- Each application gets its own backing services, named after it (`shop-redis` for `shop`), with
  separate data, ports and passwords.
- An existing backing service is reused, even if another host runs and shares it (see sharing.py).
- The application and its backing service each store a copy of the password. If either copy is
  missing, a new password is generated for both.
"""

from __future__ import annotations

import errno
import socket
from collections.abc import Callable, Collection, Iterable, Mapping
from typing import Final

from msgspec import structs

from hart.config.layers import host_layers, layered
from hart.config.schema_messages import name
from hart.config.secret_names import is_session_key
from hart.config.secret_reference import references
from hart.ident import Ident
from hart.installed.tree import InstalledPackage
from hart.runtime.backing_services import BACKING_SERVICES, BackingService
from hart.runtime.database_data import read_release_variant
from hart.runtime.postgresql_variant import POSTGRESQL, Variant, read_declared_variant
from hart.runtime.server_login import render_declared_names
from hart.toml import loads
from steadlib.fields import Fields
from supervisor.api.backing_services.sharing import (
    build_sharing_configs,
    get_backing_group,
    is_shared,
)
from supervisor.api.host import Host
from supervisor.base.control import progress
from supervisor.base.control.client import ProgressCallback
from supervisor.model.messages.service import FindNeeds, LoadOptions, Need, Needs
from supervisor.model.secrets import sealed
from supervisor.model.spec.spec import (
    DEFAULT_CHANNEL,
    ServiceGroup,
    ServiceSpec,
    validate_service_name,
)
from supervisor.model.template_rendering.package_schema import load_schema
from supervisor.ring.lookup import find_member

PORT_ATTEMPTS_MAX: Final = 200  # The number of ports to try, counting up from the default port.


def find_unbound(spec: ServiceSpec | None, *binds: Iterable[str]) -> list[BackingService]:
    """Return the known backing services among a package's binds that the spec leaves unbound."""
    bound = {bind.name for bind in spec.binds} if spec is not None else set()
    declared = {name for bind_names in binds for name in bind_names}
    unbound = (declared & BACKING_SERVICES.keys()) - bound
    return [BACKING_SERVICES[name] for name in sorted(unbound)]


def suggest_loading_needs(spec: ServiceSpec, services: Collection[BackingService]) -> str:
    """Return a hint with the command that loads and binds the missing services."""
    name_option = f" --name {spec.name}" if spec.instance else ""
    titles = " and ".join(service.title for service in services)
    command = f"stead svc load {spec.ident.family}{name_option} --with-needs"
    return (
        f"{spec.name} can use {titles} but has no bind configured; "
        f"to load and bind a dedicated instance, run: {command}"
    )


def find_free_port(
    default_port: int, taken: Collection[int], is_free: Callable[[int], bool]
) -> int:
    """Return the default port if it is free, or else the next free port."""
    for port in range(default_port, default_port + PORT_ATTEMPTS_MAX):
        if port not in taken and is_free(port):
            return port
    return default_port


def is_port_free(port: int) -> bool:
    with socket.socket() as sock:
        sock.setsockopt(socket.SOL_SOCKET, socket.SO_REUSEADDR, 1)
        try:
            sock.bind(("", port))
        except OSError as error:
            return error.errno != errno.EADDRINUSE
    return True


def configured_ports(host: Host) -> set[int]:
    """Return the ports configured for local services, including those that are down."""
    ports = (
        service.run.cfg.get("port")
        for service in host.services.values()
        if service.run.cfg is not None
    )
    return {port for port in ports if isinstance(port, int)}


async def find_needs(host: Host, request: FindNeeds, say: ProgressCallback) -> Needs:
    """Return the backing services that a package is missing.

    The package is installed if necessary, but nothing else is changed.
    """
    ident = Ident.parse(request.ident)
    options = request.options
    service_name = validate_service_name(options.name) if options.name is not None else ident.name
    existing_spec = host.specs.get(service_name)
    sharing_member_ids = [
        find_member(host.ring, member_name).id.hex() for member_name in request.share_with
    ]
    url, channel, group_name = _resolve_options(options, existing_spec)
    package = host.installed_packages.find(ident)
    if package is None:
        say(f"{ident} is not installed: searching channel {channel}")
        package = await host.depots.install(url, ident, channel=channel, say=say)
    password_binds = _list_password_binds(package)
    group = ServiceGroup.parse(f"{service_name}.{group_name}")
    explicit_binds = {text.partition(":")[0] for text in options.binds or ()}
    missing = [
        needed
        for needed in find_unbound(
            existing_spec, package.metadata.binds, package.metadata.binds_optional
        )
        if needed.name not in explicit_binds
    ]
    rows = _describe_needs(host, group, ident, missing, password_binds)
    rows = [
        structs.replace(row, login=render_declared_names(row.bind, package.metadata))
        for row in rows
    ]
    if any(row.bind == POSTGRESQL and not row.exists for row in rows):
        _warn_about_variant(host, package, say)
    binds = [str(bind) for bind in existing_spec.binds] if existing_spec is not None else []
    # A bind has the form NAME:GROUP.
    bound_groups = {*(row.group for row in rows), *(bind.partition(":")[2] for bind in binds)}
    isolate = options.isolate
    if isolate is None and existing_spec is not None:
        isolate = existing_spec.isolate
    return Needs(
        service=service_name,
        group=str(group),
        host_id=host.sys.member_id,
        binds=binds,
        secret_keys=find_unset_secrets(host, group, package) if existing_spec is None else [],
        required_services=rows,
        depot_options=LoadOptions(channel=channel, url=url or None, isolate=isolate or None),
        sharing_host_ids=sharing_member_ids,
        shared_services=build_sharing_configs(host, group, bound_groups, password_binds)
        if sharing_member_ids
        else [],
    )


def _warn_about_variant(host: Host, package: InstalledPackage, say: ProgressCallback) -> None:
    """Warn if the PostgreSQL release that a new server gets is not what the application needs."""
    wanted = read_declared_variant(loads(package.metadata.default_config, thing="default.toml"))
    server = host.installed_packages.find(Ident(package.ident.origin, POSTGRESQL))
    offered = read_release_variant(host.root, server.ident) if server else Variant()
    if not offered.satisfies(wanted):
        say(
            progress.warning(
                f"{package.ident.name} asks for {wanted}, but gets the newest server package; "
                f"to build the right one: stead pkg build {wanted.plan_name}"
            )
        )


def _resolve_options(
    options: LoadOptions, existing_spec: ServiceSpec | None
) -> tuple[str | None, str, str]:
    """Return the depot URL, channel and group name, from the options, the spec or the defaults."""
    if existing_spec is not None:
        return (
            options.url or existing_spec.url,
            options.channel or existing_spec.channel,
            options.group or existing_spec.group,
        )
    return options.url or None, options.channel or DEFAULT_CHANNEL, options.group or "default"


def _list_password_binds(package: InstalledPackage) -> list[str]:
    """Return the backing services for which the package's default.toml has a password setting."""
    default_config = Fields(
        loads(package.metadata.default_config, thing=f"default.toml of {package.ident}"),
        "default.toml",
    )
    return [
        name
        for name, service in BACKING_SERVICES.items()
        if service.password_key and "password" in default_config.subtable(name).table
    ]


def _describe_needs(
    host: Host,
    group: ServiceGroup,
    ident: Ident,
    services: Iterable[BackingService],
    password_binds: Collection[str],
) -> list[Need]:
    """Describe the missing backing services, and give each new one a different free port."""
    used_ports = configured_ports(host)
    needs: list[Need] = []
    for service in services:
        need = describe_need(
            host, group, ident, service, uses_password=service.name in password_binds
        )
        if not need.exists:
            need = structs.replace(
                need, port=find_free_port(service.port, used_ports, is_port_free)
            )
        used_ports.add(need.port)
        needs.append(need)
    return needs


def find_unset_secrets(host: Host, group: ServiceGroup, package: InstalledPackage) -> list[str]:
    """Return the keys of the application's own secrets that have not been set.

    Without them, the application would use the defaults in its source code, which anyone can read.
    """
    if (schema := load_schema(package.metadata)) is None:
        return []
    layers = host_layers(
        package.ident,
        package.metadata.default_config,
        group.service,
        host.environ,
        host.root.user_config(group.service),
    )
    if (document := host.group_configs.current(group)) is not None:
        layers.append(("applied", document.parse_table(group)))
    table, origins = layered(layers)
    overridden_keys = {key for key, layer in origins.items() if layer != "package"}
    # `name` formats a key path as a dotted key.
    secret_reference_keys = {name(path) for path in references(table)}
    configured_keys = overridden_keys | secret_reference_keys
    return list(filter(is_session_key, sorted(schema.secrets() - configured_keys)))


def describe_need(
    host: Host, group: ServiceGroup, ident: Ident, service: BackingService, *, uses_password: bool
) -> Need:
    """Describe a missing backing service.

    The result has its package, name and group, and the keys that still need a password.
    `uses_password` means that the application has a password setting for it. Raise ConflictError
    if another host runs the service without sharing it.
    """
    backing_group = get_backing_group(group, service)
    exists = host.specs.get(backing_group.service) is not None or is_shared(
        host, group, ident, service, uses_password=uses_password
    )
    # The configuration key that holds the password, by service group.
    keys: Mapping[str, str] = (
        {str(backing_group): service.password_key, str(group): f"{service.name}.password"}
        if service.password_key and uses_password
        else {}
    )
    package_name = f"{ident.origin}/{service.name}"
    return Need(
        bind=service.name,
        title=service.title,
        ident=package_name,
        installed=host.installed_packages.find(Ident.parse(package_name)) is not None,
        service=backing_group.service,
        group=str(backing_group),
        exists=exists,
        port=0,
        passwords=[] if _are_passwords_stored(host, keys) else list(keys.items()),
    )


def _are_passwords_stored(host: Host, keys: Mapping[str, str]) -> bool:
    return all(sealed.get_stored_secret(host.records, group, key) for group, key in keys.items())
