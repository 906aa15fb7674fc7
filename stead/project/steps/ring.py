"""Start the supervisors on all hosts and join them into a single ring.

The ring key passes through this process but is never stored on the user's machine.
"""

from __future__ import annotations

import time
from collections.abc import Sequence
from contextlib import suppress

from stead.hosts import running_jobs
from stead.hosts.confirmation import confirm_plan
from stead.hosts.host import map_concurrently
from stead.hosts.operations import ExportRingKey, GenerateRingKey, ImportKey, MarkRestart
from stead.hosts.ring import (
    JOIN_TIMEOUT_S,
    RING_PORT,
    find_unseen_hosts,
    start_supervisor,
    wait_for_replication,
)
from stead.hosts.ring_addresses import AddressSettings, assign_addresses, get_ip
from stead.project.agent_protocol import operations
from stead.project.hosts import Host, Hosts
from stead.project.steps.operators import pin_on_new_hosts
from stead.project_location import PROJECT_FILE
from steadlib.cli.console import say, warn
from steadlib.errors import ConflictError, UnavailableError
from supervisor.model.messages.ring import JoinRing


def read_ring_keys(hosts: Hosts) -> tuple[Host, dict[Host, set[str]]]:
    """Return the host that provides the ring key, and the key names found on each host.

    Raise ConflictError if the hosts belong to different rings.
    """
    key_names_by_host = dict(
        zip(hosts.connected, map_concurrently(hosts.connected, list_ring_keys), strict=True)
    )
    keyed_hosts = [host for host in hosts.connected if key_names_by_host[host]]
    members = [host for host in keyed_hosts if host.id in hosts.project_record.hosts]
    # A host that was expelled, or has missed an expulsion, has only older keys.
    key_source = max(
        members,
        key=lambda host: max(key_names_by_host[host]),
        default=next(iter(keyed_hosts), hosts.configured[0]),
    )
    for host in hosts.connected:
        if key_names_by_host[host] and not key_names_by_host[host] & key_names_by_host[key_source]:
            next_step = (
                "use another host; or run `stead ring depart` on that host and delete "
                f"/hab/cache/keys/{min(key_names_by_host[host])}"
            )
            raise ConflictError(
                host.label, f"is in a different ring than {key_source.label}", next=next_step
            )
    return key_source, key_names_by_host


def form_ring(hosts: Hosts, *, yes: bool) -> None:
    """Give every host the ring key, start its supervisor, and join it to the ring."""
    key_source, key_names_by_host = read_ring_keys(hosts)
    keyless_hosts = [host for host in hosts.connected if not key_names_by_host[host]]
    for host in keyless_hosts:
        with suppress(UnavailableError):  # The host may not be running a supervisor yet.
            host.refresh_services()
    services = {host: list(host.services) for host in keyless_hosts}
    jobs = running_jobs.Scope(services, hosts.job_wait_s)
    confirm_plan(
        [
            f"{host.label}: restart {', '.join(host.services)} to join the ring"
            for host in keyless_hosts
            if host.services
        ],
        yes=yes,
        notes=running_jobs.plan(jobs),
    )
    if keyless_hosts:
        running_jobs.finish(jobs)
        # A supervisor reads the ring key only at startup, so it must be restarted to use the key.
        map_concurrently(keyless_hosts, lambda host: host.call(MarkRestart()))
        if not key_names_by_host[key_source]:
            key_source.call(GenerateRingKey("stead"))
        # A key file is named RING-REVISION.sym.key. A newly created ring is named `stead`.
        newest_key_file = max(key_names_by_host[key_source], default="stead-")
        ring_name = newest_key_file.rpartition("-")[0]
        key = key_source.call(ExportRingKey(ring_name))
        map_concurrently(
            [host for host in keyless_hosts if host is not key_source],
            lambda host: host.call(ImportKey(key)),
        )
    map_concurrently(hosts.connected, start_supervisor)
    new_hosts = [host for host in keyless_hosts if host is not key_source]
    pin_on_new_hosts(hosts, key_source, new_hosts)
    with assign_addresses(hosts.configured, read_address_settings(hosts)):
        join_hosts(hosts.connected)
    if len(hosts.configured) > 1:
        say(f"ring: {', '.join(f'{host.label} at {get_ip(host)}' for host in hosts.configured)}")
    wait_for_replication(key_source, keyless_hosts)


def read_address_settings(hosts: Hosts) -> AddressSettings:
    stated = hosts.project.addresses
    for label in sorted(stated.keys() - {host.label for host in hosts.connected}):
        warn(f"[addresses] lists {label}, which is not in hosts; next: correct {PROJECT_FILE}")
    return AddressSettings(
        file=PROJECT_FILE,
        assume_yes=hosts.assume_yes,
        stated=stated,
        deployed={label: hosts.project_record.get_stated_address(label) for label in stated},
        is_encrypted=hosts.uses_private_network,
    )


def list_ring_keys(host: Host) -> set[str]:
    return {name for name in host.call(operations.GetInventory()).keys if name.endswith(".sym.key")}


def join_hosts(hosts: Sequence[Host]) -> None:
    """Join the hosts to the ring and wait until each sees all the others as alive."""
    ring_status_by_host = dict(
        zip(hosts, map_concurrently(hosts, Host.refresh_ring_status), strict=True)
    )

    def join(host: Host) -> None:
        deadline = time.monotonic() + JOIN_TIMEOUT_S
        has_requested_join = False
        while True:
            unseen_hosts = find_unseen_hosts(host, hosts)
            # A host that has left the ring must join again, even if it sees all the others.
            must_rejoin = ring_status_by_host[host].departure_reason and not has_requested_join
            if not unseen_hosts and not must_rejoin:
                return
            if not has_requested_join:
                host.say("joining the ring")
                with suppress(UnavailableError):  # The timeout below raises a more helpful error.
                    host.send(
                        JoinRing(
                            addresses=[other.ring_address for other in hosts if other is not host]
                        )
                    )
                has_requested_join = True
            elif time.monotonic() > deadline:
                next_step = (
                    f"allow TCP and UDP traffic between the hosts on port {RING_PORT}, or name "
                    "other [addresses] in stead.toml; then run the command again"
                )
                raise UnavailableError(
                    host.label,
                    f"cannot reach {unseen_hosts[0].label} at {unseen_hosts[0].ring_address}",
                    next=next_step,
                )
            else:
                time.sleep(0.2)

    map_concurrently(hosts, join)
