"""Set up an application's backing services, such as its database, on the data host.

An application declares a backing service as a bind (a named dependency) in its plan, or else
receives DATABASE_URL.
"""

from __future__ import annotations

from collections.abc import Mapping
from contextlib import suppress

from hart.ident import Ident
from hart.runtime.backing_services import BACKING_SERVICES, BackingService
from hart.runtime.postgresql_variant import POSTGRESQL
from stead.hosts.build import Builder
from stead.project import desired_state
from stead.project.agent_protocol.operations import GetDatabasePassword, LoadNeeds
from stead.project.agent_protocol.replies import Package
from stead.project.hosts import Host, Hosts
from stead.project.steps import packages, postgresql_releases, server_logins, settings
from steadlib.cli.console import warn
from steadlib.errors import ErrorCode, ServiceError, SteadError
from steadlib.http.loopback import is_loopback
from supervisor.model.messages.service import LoadOptions, LoadService, StartService
from supervisor.model.verdict import is_serving

READY_TIMEOUT_S = 300
DATABASE_URL_KEY = "env.DATABASE_URL"


def install(hosts: Hosts, builder: Builder | None, package: Package) -> None:
    """Install the packages of the servers that are not loaded yet."""
    project, host = hosts.project, hosts.data_host
    for kind in desired_state.list_needed_services(project, package):
        name = f"{project.service}-{kind}"
        if name in host.services or kind in hosts.server_releases or builder is None:
            continue
        host.say(f"{BACKING_SERVICES[kind].title} will run on this host and serve all hosts")
        release = copy_from_former_host(hosts, name)
        if kind == POSTGRESQL:  # The newest installed release may be another environment's.
            hosts.server_releases[kind] = release or postgresql_releases.provide_release(
                hosts, builder, package
            )
        elif not release:
            packages.copy_from_builder(hosts, builder, builder.build_package(kind), [host])


def copy_from_former_host(hosts: Hosts, name: str) -> str:
    """Give the data host the release of a server that moves there, and return it if that works."""
    for former in hosts.connected:
        if (row := former.services.get(name)) is None or not row.release:
            continue
        try:
            inventories = packages.fetch_inventories(hosts.connected)
            packages.distribute_release(hosts, row.release, inventories, [hosts.data_host])
        except SteadError as error:
            warn(f"{name} gets a new release, because {row.release} cannot be copied: {error}")
        else:
            return row.release
    return ""


def load_release(host: Host, name: str, release: str) -> None:
    host.send(LoadService(release, LoadOptions(name=name), force=True, wait_s=READY_TIMEOUT_S))
    unpin_release(host, name, release)


def unpin_release(host: Host, name: str, release: str) -> None:
    # A request with options keeps the running release.
    family, options = str(Ident.parse(release).family), LoadOptions(name=name)
    host.send(LoadService(family, options, force=True, has_options=True, wait_s=READY_TIMEOUT_S))


def switch_release(host: Host, name: str, release: str) -> None:
    """Restart a server with a release that is not the newest one, and revert if that fails."""
    previous = host.services[name].release
    try:
        load_release(host, name, release)
    except ServiceError:
        if previous:
            with suppress(ServiceError):  # Report the original error.
                load_release(host, name, previous)
        raise


def start_stopped(hosts: Hosts, package: Package) -> None:
    host = hosts.data_host
    for kind in desired_state.list_needed_services(hosts.project, package):
        name = f"{hosts.project.service}-{kind}"
        if (row := host.services.get(name)) is None:
            continue
        if (release := hosts.server_releases.get(kind)) and release != row.release:
            load_release(host, name, release)
        if row.desired == "down":
            host.send(StartService(name=name, wait_s=READY_TIMEOUT_S))


def list_application_hosts(hosts: Hosts) -> list[Host]:
    """Return the hosts that run the application, or are about to."""
    return [host for host in hosts.connected if host in hosts.configured or host in hosts.running]


def find_unshared_servers(hosts: Hosts) -> dict[str, BackingService]:
    """Return the running servers that listen only on loopback, although new hosts need them."""
    project, host = hosts.project, hosts.data_host
    if host not in hosts.running or all(other in hosts.running for other in hosts.configured):
        return {}
    servers = {}
    for kind, server in BACKING_SERVICES.items():
        name = f"{project.service}-{kind}"
        is_bound = f"{kind}:{name}.default" in host.services[project.service].binds
        if name in host.services and (is_bound or kind == project.database):
            config = settings.read_applied_config(host, f"{name}.default")
            has_password = server.password_key.partition(".")[0] in config
            if has_password and is_loopback(str(config.get(server.listen_key, "localhost"))):
                servers[name] = server
    return servers


def share_servers(hosts: Hosts, servers: Mapping[str, BackingService]) -> None:
    """Restart servers so that they listen on all addresses, and wait until they are ready."""
    host = hosts.data_host
    for name, server in servers.items():
        host.say(f"restarting {name}")
        change = {server.listen_key: server.all_interfaces_value}
        settings.apply_config(hosts, host, f"{name}.default", change)


def start_backing_services(
    hosts: Hosts, release: str, package: Package, taken_ports: set[int]
) -> None:
    """Start the backing services and add their passwords to the application's configuration.

    `taken_ports` is the set of ports that are already in use.
    """
    project, host = hosts.project, hosts.data_host
    kinds = desired_state.list_needed_services(project, package)
    server_logins.apply(hosts, package)
    if not hosts.running:
        sync_passwords(hosts, package)
    if desired_state.needs_database_url(project, package):
        disable_tls(hosts, package)
        provide_database_url(hosts, host, taken_ports)
    other_members = [
        client.member_id for client in list_application_hosts(hosts) if client is not host
    ]
    # If the application has yet to be loaded on some host, load and share the services it binds.
    if any(app_host not in hosts.running for app_host in hosts.configured):
        share_with = other_members if set(kinds) & set(package.binds) else []
        # This also replaces any secrets that are hard-coded in a new application.
        host.call(
            LoadNeeds(
                ident=release,
                name=project.service,
                share_with=share_with,
                isolate=hosts.is_isolated,
                releases=hosts.server_releases,
            )
        )
    if hosts.server_releases:
        specs = host.read_specs()
        for kind, server_release in hosts.server_releases.items():
            if (spec := specs.get(f"{project.service}-{kind}")) and spec.ident.release:
                unpin_release(host, spec.name, server_release)
    if "postgresql" in kinds:
        restrict_postgresql_clients(hosts, host)


def sync_passwords(hosts: Hosts, package: Package) -> None:
    """Make the configured passwords match the backing services that the release uses.

    A release rejects a password for a service it does not use. If a later release uses the service
    again, the password must be added back.
    """
    host, group = hosts.data_host, hosts.project.group
    config = settings.read_applied_config(host, group)
    stored = host.list_secrets(group)
    kinds = [kind for kind in BACKING_SERVICES if f"{kind}.password" in stored]
    to_remove = [kind for kind in kinds if kind in config and kind not in package.defaults]
    to_restore = [kind for kind in kinds if kind not in config and kind in package.defaults]
    if to_remove or to_restore:
        references = {
            kind: {"password": {"secret": f"ring:{group}/{kind}.password"}} for kind in to_restore
        }
        settings.apply_config(hosts, host, group, references, unset=to_remove)


def get_host_ip(host: Host) -> str:
    """Return the address at which the project's other hosts reach the services of a host."""
    return host.tunnel_ip if host.uses_tunnel else get_ring_ip(host)


def get_ring_ip(host: Host) -> str:
    return host.ring_address.rpartition(":")[0]


def format_client(ip: str) -> str:
    return f"{ip.strip('[]')}/128" if ":" in ip else f"{ip}/32"


def restrict_postgresql_clients(hosts: Hosts, host: Host, *, keeps_former: bool = True) -> None:
    """Restrict PostgreSQL to connections from the project's hosts.

    With `keeps_former`, a host that is moving into or out of the private network can still connect
    from its former address.
    """
    group = f"{hosts.project.service}-postgresql.default"
    current = settings.read_applied_config(host, group).get("clients", [])
    clients = {format_client("127.0.0.1")}
    for client in list_application_hosts(hosts):
        clients.add(format_client(get_host_ip(client)))
        if keeps_former and client.tunnel_ip:
            both = {format_client(client.tunnel_ip), format_client(get_ring_ip(client))}
            clients |= both if needs_former_path(hosts) else both.intersection(current)
    if current != sorted(clients):
        settings.apply_config(hosts, host, group, {"clients": sorted(clients)})


def has_former_clients(hosts: Hosts) -> bool:
    """Return whether PostgreSQL accepts an address that a host has moved away from."""
    group = f"{hosts.project.service}-postgresql.default"
    clients = settings.read_applied_config(hosts.data_host, group).get("clients", [])
    return any(
        format_client(get_ring_ip(host) if host.uses_tunnel else host.tunnel_ip) in clients
        for host in hosts.configured
    )


def disable_tls(hosts: Hosts, package: Package) -> None:
    """Set PGSSLMODE=disable before the application is given a DATABASE_URL.

    The server does not use TLS, which Go's lib/pq requires by default. The variable works with all
    drivers, whereas `sslmode` in the URL breaks SQLAlchemy with asyncpg.
    """
    env = settings.read_applied_config(hosts.data_host, hosts.project.group).get("env", {})
    is_accepted = package.accepts_any_variable or "PGSSLMODE" in package.variables
    if is_accepted and not {"DATABASE_URL", "PGSSLMODE"} & env.keys():
        settings.apply_config(
            hosts,
            hosts.data_host,
            hosts.project.group,
            {"env": {"PGSSLMODE": "disable"}},
            wait=bool(hosts.running),
        )


def provide_database_url(hosts: Hosts, host: Host, taken_ports: set[int]) -> None:
    """Provide PostgreSQL through DATABASE_URL to an application whose plan does not bind it."""
    project = hosts.project
    password = host.call(GetDatabasePassword(project.service))
    server_address = start_postgresql(hosts, host, password, taken_ports)
    database_id = f"{host.id} {server_address}"  # This changes if the server moves.
    if "DATABASE_URL" in settings.read_applied_config(host, project.group).get("env", {}):
        if hosts.project_record.database == database_id:
            return
        former_host_id, _, former_address = hosts.project_record.database.partition(" ")
        if former_host_id == host.id and host.tunnel_ip:
            # An interrupted command may have stored the new URL without recording it.
            generated = [
                {DATABASE_URL_KEY: format_database_url(password, address)}
                for address in (former_address, server_address)
            ]
            if not any(
                settings.find_unchanged_secrets(host, project.group, values) for values in generated
            ):
                warn(
                    f"DATABASE_URL was set by hand, so it keeps its address; next: unset it, and "
                    f"run {project.format_command('up')}"
                )
                return
        elif former_host_id == host.id:
            restrict_postgresql_clients(hosts, host)  # The clients may have new addresses too.
    url = format_database_url(password, server_address)
    if store_database_url(hosts, host, url):
        hosts.update_record(database=database_id)
    host.say("set DATABASE_URL to the PostgreSQL server on this host")


def store_database_url(hosts: Hosts, host: Host, url: str) -> bool:
    """Store DATABASE_URL, and return False if some hosts may still need the former one.

    An application that was already failing does not stop the deployment, which may repair it.
    """
    rows = [app_host.services[hosts.project.service] for app_host in hosts.running]
    try:
        settings.store_secret(
            hosts, host, hosts.project.group, DATABASE_URL_KEY, url, wait=bool(rows)
        )
    except SteadError as error:
        if error.error_code != ErrorCode.CHANGE_FAILED or all(map(is_serving, rows)):
            raise
        warn(f"{error}; continuing, because the application was already failing")
        return False
    return True


def format_database_url(password: str, address: str) -> str:
    account = BACKING_SERVICES["postgresql"].account  # The name of the user and the database.
    return f"postgresql://{account}:{password}@{address}/{account}"


def needs_former_path(hosts: Hosts) -> bool:
    """Return whether DATABASE_URL has yet to move into or out of the tunnel."""
    host = hosts.data_host
    host_id, _, address = hosts.project_record.database.partition(" ")
    former_ip = get_ring_ip(host) if host.uses_tunnel else host.tunnel_ip
    is_former = (host_id, address.rpartition(":")[0]) == (host.id, former_ip)
    return is_former and bool(hosts.project.database)


def admit_group(host: Host, name: str, group: str) -> None:
    """Open an isolated server to a group, which may have used a bind so far."""
    spec = host.read_specs()[name]
    sources = [str(publication) for publication in spec.publish]
    if group not in sources:
        options = LoadOptions(name=name, publish=[*sources, group])
        host.send(LoadService(ident=str(spec.ident), options=options, force=True))


def start_postgresql(hosts: Hosts, host: Host, password: str, taken_ports: set[int]) -> str:
    """Configure PostgreSQL, load it if necessary, and return its address as IP:PORT."""
    project = hosts.project
    postgresql = BACKING_SERVICES["postgresql"]
    all_interfaces, password_key = postgresql.all_interfaces_value, postgresql.password_key
    name = f"{project.service}-{postgresql.name}"
    group = f"{name}.default"
    is_shared = len(list_application_hosts(hosts)) > 1
    config = settings.read_applied_config(host, group)
    port = config.get("port") or next(
        candidate for candidate in range(postgresql.port, 65536) if candidate not in taken_ports
    )
    listen_address = all_interfaces if is_shared else config.get("listen", "127.0.0.1")
    required_config = {"port": port, "listen": listen_address}
    if not required_config.items() <= config.items():
        settings.apply_config(hosts, host, group, required_config, wait=name in host.services)
    if name not in host.services:
        settings.store_secret(hosts, host, group, password_key, password, readers=[host.member_id])
        host.send(
            LoadService(
                ident=hosts.server_releases.get(POSTGRESQL, f"{project.name}/{POSTGRESQL}"),
                options=desired_state.build_server_options(
                    project, name, isolate=hosts.is_isolated
                ),
                wait_s=READY_TIMEOUT_S,
            )
        )
    elif host.services[name].is_isolated:
        admit_group(host, name, project.group)
    server_ip = get_host_ip(host) if listen_address == all_interfaces else "127.0.0.1"
    return f"{server_ip}:{port}"
