"""Connect a project's hosts with WireGuard, and move its traffic into or out of that tunnel.

Both paths work throughout a move. `set_up` tests the tunnel, lets PostgreSQL accept both addresses
of each host, and moves the binds and routes. The deployment then changes DATABASE_URL, and `finish`
closes the path that is no longer used. Each step can be repeated after an interruption.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from typing import Final

from stead.hosts import network_rules, running_jobs, tunnels
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import HostConnection
from stead.project import job_scopes
from stead.project.agent_protocol.operations import GetInventory
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, backing_services, settings
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import (
    ServiceError,
)
from steadlib.polling import poll_until
from supervisor.features.private_network.rules import (
    Network,
    NetworkConfig,
)
from supervisor.features.projects.services import list_project_groups
from supervisor.model.messages.service import UnloadService
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE

POLL_S: Final = 0.3


def set_up(hosts: Hosts, members: Sequence[Host], *, force: bool = False) -> None:
    """Apply the `private-network` setting. `members` will run the application during the command.

    The tunnel of a leaving host is neither started nor tested, so a broken host can be removed.
    """
    project, source = hosts.project, hosts.data_host
    config = read_config(source)
    is_new = project.service not in config.networks
    if is_new and not (hosts.uses_private_network and len(hosts.configured) > 1):
        return
    users = set(config.networks.get(project.service, Network()).users)
    if hosts.uses_private_network:
        connect(hosts, hosts.configured, force=force)
        users |= {host.member_id for host in hosts.configured}
    elif users:
        change = f"stop encrypting the traffic of {project.service} between its hosts"
        confirm_plan([change], yes=hosts.assume_yes)
        users = set()
    config = read_config(source)
    for host in hosts.connected:
        if (entry := config.hosts.get(host.member_id)) is not None:
            host.tunnel_ip, host.uses_tunnel = entry.address, host.member_id in users
    groups = list_project_groups(project.service)
    moved = network_rules.with_users(config, project.service, users, groups)
    if moved != config:
        say(f"moving traffic {'into' if users else 'out of'} the private network")
        # The server that a restore replaces must stay usable, in case the restore is rolled back.
        for host in [source] if users else [source, *hosts.leaving]:
            if is_postgresql_ready(hosts, host):
                backing_services.restrict_postgresql_clients(hosts, host)
        write_config(hosts, source, config, moved)
        await_addresses(hosts, includes_old_instances=True)
    if users and project.database and any(host in hosts.running for host in hosts.configured):
        # These hosts cannot follow DATABASE_URL into the tunnel, and would fail its rollout.
        for host in (host for host in members if not host.uses_tunnel):
            running_jobs.finish(job_scopes.select_project(hosts, [host]))
            host.say(f"draining and stopping {project.service}")
            host.send(UnloadService(name=project.service))
            host.refresh_services()


def will_change(hosts: Hosts, source: Host) -> bool:
    """Return whether a deployment changes the configuration. The ring need not be formed yet."""
    record = hosts.project_record
    members = {
        record.hosts[host.id].member_id if host.id in record.hosts else host.id  # It is new.
        for host in hosts.configured
    }
    return will_change_config(
        read_config(source),
        hosts.project.service,
        members,
        is_on=hosts.uses_private_network,
        database=record.database if hosts.project.database else "",
    )


def get_database_ip(database: str) -> str:
    return database.partition(" ")[2].rpartition(":")[0]


def bypasses_tunnel(config: NetworkConfig, database: str) -> bool:
    """Return whether a recorded database, `HOST_ID IP:PORT`, has an address outside the tunnel."""
    ip = get_database_ip(database)
    return ip not in {"", "127.0.0.1", *(host.address for host in config.hosts.values())}


def will_change_config(
    config: NetworkConfig, name: str, members: set[str], *, is_on: bool, database: str
) -> bool:
    """Return whether a deployment to exactly these hosts changes the project's network.

    `database` is the recorded database, as in `bypasses_tunnel`.
    """
    if (network := config.networks.get(name)) is None:
        return is_on and len(members) > 1
    if set(network.peers) - members:
        return True
    if is_on:
        return set(network.users) != members
    # The hosts stay connected while a DATABASE_URL that was set by hand has a tunnel address.
    addresses = {host.address for host in config.hosts.values()}
    return bool(network.users) or get_database_ip(database) not in addresses


def read_users(hosts: Hosts) -> tuple[str, ...]:
    return read_config(hosts.data_host).networks.get(hosts.project.service, Network()).users


def revert_users(hosts: Hosts, users: Collection[str]) -> None:
    """Return the traffic to the path that it took before `set_up`, which is still open."""
    config, name = read_config(hosts.data_host), hosts.project.service
    if name in config.networks:
        reverted = network_rules.with_users(config, name, users, list_project_groups(name))
        write_config(hosts, hosts.data_host, config, reverted)


def finish(hosts: Hosts) -> None:
    """Close the path that the project no longer uses, and disconnect its lost hosts."""
    source = hosts.data_host
    if (network := read_config(source).networks.get(hosts.project.service)) is None:
        return
    keeps_former = backing_services.needs_former_path(hosts)
    needed = {host.member_id for host in hosts.configured if host.uses_tunnel or keeps_former}
    unused = set(network.peers) - needed
    has_postgresql = is_postgresql_ready(hosts, source)
    if not keeps_former:
        has_former_clients = has_postgresql and backing_services.has_former_clients(hosts)
        await_addresses(hosts, includes_old_instances=bool(unused) or has_former_clients)
    if has_postgresql:  # This also drops the hosts that have just been removed.
        backing_services.restrict_postgresql_clients(hosts, source, keeps_former=keeps_former)
    disconnect(hosts, source, unused)


def disconnect(hosts: Hosts, source: Host, member_ids: Collection[str]) -> None:
    """Remove hosts from the project's network, and stop the tunnels that nothing else needs."""
    config = read_config(source)
    if hosts.project.service in config.networks:
        remaining = network_rules.without_peers(config, hosts.project.service, member_ids)
        write_config(hosts, source, config, remaining)
        leaving = [host for host in hosts.connected if host.member_id in member_ids]
        tunnels.unload_unused(leaving, remaining)


def read_config(host: Host) -> NetworkConfig:
    return tunnels.parse_config(settings.read_applied_config(host, NETWORK_GROUP), host.label)


def write_config(hosts: Hosts, source: Host, old: NetworkConfig, new: NetworkConfig) -> None:
    tunnels.ConfigWriter(source, hosts.connected, hosts.user_name).write(old, new)


def connect(hosts: Hosts, members: Sequence[Host], *, force: bool) -> None:
    """Start the tunnels and test all links. After a failure, the configuration is as before.

    A broken link that is already in use does not hold up an urgent deployment if all hosts reach
    the data host, or with `force`. `require_links` reports it afterward.
    """
    source, name = hosts.data_host, hosts.project.service
    original = read_config(source)
    tunnels.check_range(original, source.label)
    hosts.install_programs([NETWORK_SERVICE])  # A single host can also belong to a network.
    writer = tunnels.ConfigWriter(source, hosts.connected, hosts.user_name)
    stated = [host.member_id for host in members if host.label in hosts.project.addresses]

    def load(host: HostConnection) -> None:
        tunnels.load_service(host, host.call(GetInventory()).installed, PROJECT_FILE)

    with tunnels.connect(writer, original, name, members, load, stated) as test:
        if (error := test.error) is None:
            return
        pairs = [(source, host) for host in members if host is not source]
        broken_pairs = (tunnels.find_broken_link(pair, test.config) for pair in pairs)
        if test.is_in_use and (force or not any(broken_pairs)):
            warn(str(error))
            hosts.has_broken_tunnel = True
            return
        error.cause += (
            "; only `up --force` deploys now" if test.is_in_use else "; no traffic was moved"
        )
        error.next = (
            f"{error.next}, then run the command again; or, in {PROJECT_FILE}, name other "
            "[addresses], or set private-network = false on a network that you trust"
        )
        raise error


def require_links(hosts: Hosts) -> None:
    """Raise UnavailableError if the deployment has proceeded despite a link that is still down."""
    if not hosts.has_broken_tunnel:
        return
    if error := tunnels.find_broken_link(hosts.configured, read_config(hosts.data_host)):
        error.cause += "; the release was deployed"
        raise error


def are_links_up(hosts: Hosts, host: Host) -> bool:
    """Return whether a host reaches the project's other hosts through its tunnel, if it has one."""
    if not tunnels.runs_tunnel(host):
        return True
    users = read_config(host).networks.get(hosts.project.service, Network()).users
    peers = [
        member.member_id
        for host_id, member in hosts.project_record.hosts.items()
        if host_id != host.id and not member.departed and member.member_id in users
    ]
    return tunnels.reaches_peers(host, peers)


def is_postgresql_ready(hosts: Hosts, host: Host) -> bool:
    host.refresh_services()
    row = host.services.get(f"{hosts.project.service}-postgresql")
    return row is not None and row.ready


def await_addresses(hosts: Hosts, *, includes_old_instances: bool) -> None:
    """Wait until the application runs with its new addresses.

    With `includes_old_instances`, also wait until the instances that it has replaced have exited.
    """
    service = hosts.project.service
    # An application that is not working must not delay the deployment that repairs it.
    running = [host for host in hosts.running if host in hosts.configured]
    serving = [host for host in running if host.services[service].ready]
    deadline = time.monotonic() + application.START_TIMEOUT_S * len(serving)
    for host in (host for host in serving if host.tunnel_ip):
        for _ in poll_until(deadline, POLL_S, refresh=hosts.snapshots.clear):
            host.refresh_services()
            row = host.services[service]
            has_moved = (row.address == host.tunnel_ip) == host.uses_tunnel
            is_changing = includes_old_instances and (row.earlier or row.next or not row.ready)
            if row.state == "crash-looping" or (has_moved and not is_changing):
                break
        else:
            raise ServiceError(
                f"{service} on {host.label}",
                f"has not switched to its new addresses: {row.because}",
                next=hosts.project.format_command(f"--on {host.label} why {service}"),
            )


def list_problems(hosts: Hosts) -> list[str]:
    """Report the hosts whose traffic is not in the tunnel although stead.toml requests that."""
    project = hosts.project
    if not hosts.uses_private_network or len(project.hosts) < 2:
        return []
    config = read_config(hosts.configured[0])
    network = config.networks.get(project.service, Network())
    members = hosts.project_record.hosts
    labels = [
        host.label
        for host in hosts.configured
        if NETWORK_SERVICE not in host.services
        or project.group not in network.groups
        or (host.id in members and members[host.id].member_id not in network.users)
    ]
    up_command = project.format_command("up")
    if labels:
        return [f"the private network is not in force on {', '.join(labels)}; next: {up_command}"]
    if project.database and bypasses_tunnel(config, hosts.project_record.database):
        return [f"DATABASE_URL may bypass the private network; next: {up_command}"]
    return []
