"""Connect a project's hosts with WireGuard, and move its traffic into or out of that tunnel.

Both paths work throughout a move. `set_up` tests the tunnel, lets PostgreSQL accept both addresses
of each host, and moves the binds and routes. The deployment then changes DATABASE_URL, and `finish`
closes the path that is no longer used. Each step can be repeated after an interruption.
"""

from __future__ import annotations

import time
from collections.abc import Collection, Sequence
from contextlib import suppress
from itertools import permutations
from typing import Final

import msgspec

from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.operations import ReadFile
from stead.hosts.program_services import TUNNEL_PACKAGE, find_newest, plan_tunnel
from stead.hosts.ring import wait_for_replication
from stead.project import job_scopes, network_rules
from stead.project.agent_protocol.operations import GetInventory
from stead.project.hosts import Host, Hosts
from stead.project.steps import application, backing_services, settings
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import (
    ConflictError,
    DeniedError,
    FormatError,
    ServiceError,
    SteadError,
    UnavailableError,
)
from steadlib.polling import poll_until
from supervisor.features.private_network.rules import (
    STATUS_FILE,
    Link,
    Network,
    NetworkConfig,
    TunnelStatus,
    describe_link,
)
from supervisor.features.projects.services import list_project_groups
from supervisor.model.messages.service import UnloadService
from supervisor.model.private_network import NETWORK_GROUP, NETWORK_SERVICE

# WireGuard repeats a lost handshake after five seconds.
HANDSHAKE_TIMEOUT_S: Final = 6.0
TEST_TIMEOUT_S: Final = 40.0  # The tunnel tries each of up to five paths for seven seconds.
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
    return network_rules.will_change(
        read_config(source),
        hosts.project.service,
        members,
        is_on=hosts.uses_private_network,
        database=record.database if hosts.project.database else "",
    )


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
        unload_unused([host for host in hosts.connected if host.member_id in member_ids], remaining)


def unload_unused(candidates: Sequence[Host], config: NetworkConfig) -> None:
    for host in candidates:
        if host.member_id not in config.hosts and runs_tunnel(host):
            host.send(UnloadService(name=NETWORK_SERVICE))
            host.refresh_services()


def read_config(host: Host) -> NetworkConfig:
    try:
        return msgspec.convert(settings.read_applied_config(host, NETWORK_GROUP), NetworkConfig)
    except msgspec.ValidationError as error:
        raise FormatError(
            f"configuration of {NETWORK_GROUP}",
            f"is invalid: {error}",
            next=f"on {host.label}: sudo stead config history {NETWORK_GROUP}",
        ) from None


def write_config(hosts: Hosts, source: Host, old: NetworkConfig, new: NetworkConfig) -> None:
    if new != old:
        changes, removed = network_rules.diff_configs(old, new)
        # The group may have unreachable members that belong to other projects.
        settings.apply_config(hosts, source, NETWORK_GROUP, changes, unset=removed, wait=False)
        wait_for_replication(source, hosts.connected)


def read_status(host: Host) -> TunnelStatus:
    chunks: list[bytes] = []
    host.call(ReadFile(f"/hab/svc/{NETWORK_SERVICE}/{STATUS_FILE}"), sink=chunks.append)
    return msgspec.json.decode(b"".join(chunks), type=TunnelStatus)


def read_statuses(members: Sequence[Host]) -> dict[str, TunnelStatus]:
    statuses = map_concurrently(members, read_status)
    return {host.member_id: status for host, status in zip(members, statuses, strict=True)}


def load_service(host: Host) -> None:
    """Run the newest installed release of the tunnel."""
    installed = host.call(GetInventory()).installed
    if not find_newest(TUNNEL_PACKAGE, installed):
        raise ConflictError(
            f"Stead on {host.label}",
            f"lacks the package {TUNNEL_PACKAGE}",
            next=f"use a newer release of Stead, with this host listed in {PROJECT_FILE}",
        )
    host.apply(plan_tunnel(host.services.get(NETWORK_SERVICE), installed))
    host.refresh_services()


def connect(hosts: Hosts, members: Sequence[Host], *, force: bool) -> None:
    """Start the tunnels and test all links. After a failure, the configuration is as before.

    A broken link that is already in use does not hold up an urgent deployment if all hosts reach
    the data host, or with `force`. `require_links` reports it afterward.
    """
    source, name = hosts.data_host, hosts.project.service
    original = current = read_config(source)
    if original.range and not network_rules.is_valid_range(original.range):
        raise FormatError(
            f"range {original.range!r} of {NETWORK_GROUP}",
            "is not an IPv4 network without host bits, such as 10.99.0.0/20",
            next=f"on {source.label}: sudo stead config apply {NETWORK_GROUP} range=NETWORK",
        )
    hosts.install_programs([NETWORK_SERVICE])  # A single host can also belong to a network.
    try:
        map_concurrently(members, load_service)
        users = original.networks.get(name, Network()).users
        # A tunnel that has only just started must not be mistaken for a broken one.
        await_links(
            [host for host in members if host.member_id in users], original, HANDSHAKE_TIMEOUT_S
        )
        statuses = read_statuses(members)
        is_in_use = statuses.keys() <= set(users)
        outdated = network_rules.list_failed_peers(statuses)
        stated = [host.member_id for host in members if host.label in hosts.project.addresses]
        attempt = network_rules.with_peers(original, name, statuses, outdated, stated)
        if attempt != original or outdated or not is_in_use:
            say("testing the private network between all hosts")
        if not is_in_use or network_rules.with_peers(original, name, statuses) != original:
            reject_collisions(members, statuses, attempt)
        try:
            write_config(hosts, source, original, attempt)
            current = attempt
        except DeniedError as denial:
            if not is_in_use:
                raise
            warn(f"the private network keeps its paths: {denial}")  # They may still work.
        if error := await_links(members, current, TEST_TIMEOUT_S):
            pairs = [(source, host) for host in members if host is not source]
            if is_in_use and (force or not any(find_broken_link(pair, current) for pair in pairs)):
                warn(str(error))
                hosts.has_broken_tunnel = True
                return
            error.cause += (
                "; only `up --force` deploys now" if is_in_use else "; no traffic was moved"
            )
            error.next = (
                f"{error.next}, then run the command again; or, in {PROJECT_FILE}, name other "
                "[addresses], or set private-network = false on a network that you trust"
            )
            raise error
        report_paths(members)
    except SteadError:
        with suppress(SteadError):  # Report the original error rather than a failure to clean up.
            write_config(hosts, source, current, original)
            unload_unused(members, original)
        raise


def require_links(hosts: Hosts) -> None:
    """Raise UnavailableError if the deployment has proceeded despite a link that is still down."""
    if not hosts.has_broken_tunnel:
        return
    if error := find_broken_link(hosts.configured, read_config(hosts.data_host)):
        error.cause += "; the release was deployed"
        raise error


def report_paths(members: Sequence[Host]) -> None:
    """Print the addresses at which each host receives the encrypted packets of the others."""
    statuses = read_statuses(members).values()
    paths = {
        f"{host.label} at {link.endpoint}"
        + (f" (fallback, because {link.preferred} does not work)" if link.preferred else "")
        for host in members
        for status in statuses
        if (link := status.links.get(host.member_id))
    }
    if paths:
        say(f"private network: {', '.join(sorted(paths))}")


def reject_collisions(
    members: Sequence[Host], statuses: network_rules.Statuses, config: NetworkConfig
) -> None:
    for host in members:
        entry = config.hosts[host.member_id]
        if route := network_rules.find_collision(config.range, statuses[host.member_id]):
            cause = f"already uses {route}, which overlaps the private network {config.range}"
        elif not entry.address:
            cause = f"cannot get an address, because the private network {config.range} is full"
        elif sum(other.public_key == entry.public_key for other in config.hosts.values()) > 1:
            raise ConflictError(
                host.label,
                "has the same WireGuard key as another host",
                next=f"delete /hab/svc/{NETWORK_SERVICE}/data on it, then run the command again",
            )
        else:
            continue
        next_step = 'see "Choose the address range" in docs/reference/private-network.md'
        raise ConflictError(host.label, cause, next=next_step)


def await_links(
    members: Sequence[Host], config: NetworkConfig, timeout_s: float
) -> UnavailableError | None:
    """Wait until full-size packets pass between every pair of hosts, or return the reason."""
    deadline = time.monotonic() + timeout_s
    refresh = members[0].snapshots.clear if members else None
    for _ in poll_until(deadline, POLL_S, refresh=refresh):
        if not (error := find_broken_link(members, config)):
            break
    return error


def find_broken_link(members: Sequence[Host], config: NetworkConfig) -> UnavailableError | None:
    statuses = read_statuses(members)
    for host in members:
        if cause := statuses[host.member_id].error:
            return UnavailableError(f"the private network on {host.label}", cause, next="fix that")
    for host, peer in permutations(members, 2):
        link = statuses[host.member_id].links.get(peer.member_id)
        if (link or Link()).state != "up":
            cause, advice = describe_link(link, peer.label, config.port)
            return UnavailableError(host.label, cause, next=advice)
    return None


def are_links_up(hosts: Hosts, host: Host) -> bool:
    """Return whether a host reaches the project's other hosts through its tunnel, if it has one."""
    if not runs_tunnel(host):
        return True
    users = read_config(host).networks.get(hosts.project.service, Network()).users
    peers = [
        member.member_id
        for host_id, member in hosts.project_record.hosts.items()
        if host_id != host.id and not member.departed and member.member_id in users
    ]
    if not peers:
        return True
    status = read_status(host)
    return not status.error and all(status.links.get(peer, Link()).state == "up" for peer in peers)


def runs_tunnel(host: Host) -> bool:
    """Return whether a host has Stead's tunnel, as opposed to another service with that name."""
    row = host.services.get(NETWORK_SERVICE)
    return row is not None and f"{row.ident}/".startswith(f"{TUNNEL_PACKAGE}/")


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
    if project.database and network_rules.bypasses_tunnel(config, hosts.project_record.database):
        return [f"DATABASE_URL may bypass the private network; next: {up_command}"]
    return []
