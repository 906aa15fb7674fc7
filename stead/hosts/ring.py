"""Start a host's supervisor, and check that it has joined a ring and has the ring's documents."""

from __future__ import annotations

import time
from collections.abc import Mapping, Sequence
from typing import Final

from hart.toml import dumps
from stead.hosts.host import HostConnection
from stead.hosts.operations import GetBuild, ListVersions, StartSupervisor, UpgradeSupervisor
from steadlib.errors import LimitError, UnavailableError
from steadlib.limits import GROUP_CONFIG_MAX
from steadlib.polling import poll_until
from supervisor.model.messages.ring import ListMembers
from supervisor.model.messages.supervisor import GetSupervisorStatus

GOSSIP_TIMEOUT_S: Final = 60.0


def encode_config(group: str, table: Mapping[str, object]) -> bytes:
    """Encode a configuration as TOML, and raise LimitError if it is too large.

    The size is checked here because the supervisor drops oversized requests.
    """
    body = dumps(table).encode()
    if len(body) > GROUP_CONFIG_MAX:
        raise LimitError(
            f"configuration of {group}",
            f"is {len(body)} bytes, but the limit is {GROUP_CONFIG_MAX}",
        )
    return body


def wait_for_replication(source: HostConnection, hosts: Sequence[HostConnection]) -> None:
    """Wait until the documents stored on `source` have replicated to `hosts`."""
    if not (peers := [host for host in hosts if host is not source]):
        return
    required_versions = source.call(ListVersions())
    deadline = time.monotonic() + GOSSIP_TIMEOUT_S
    for host in peers:
        for _ in poll_until(deadline, 0.1):
            if not is_behind(host.call(ListVersions()), required_versions):
                break
        else:
            raise UnavailableError(
                host.label,
                f"did not receive the configuration from {source.label}",
                next="open port 9638 for TCP as well as UDP",
            )


def is_behind(versions: Mapping[str, int], required_versions: Mapping[str, int]) -> bool:
    return any(versions.get(key, -1) < version for key, version in required_versions.items())


START_TIMEOUT_S: Final = 90
JOIN_TIMEOUT_S: Final = 30.0
RING_PORT: Final = 9638


def start_supervisor(host: HostConnection) -> None:
    has_just_started = host.call(StartSupervisor())
    if has_just_started:
        host.say("starting the supervisor")
        host.forget_replies()
    try:
        running_build = host.send(GetSupervisorStatus()).build
    except UnavailableError:
        running_build = host.send(GetSupervisorStatus(), starts_s=START_TIMEOUT_S).build
    installed_build = host.call(GetBuild())
    if running_build != installed_build:
        host.say("upgrading the supervisor")
        host.call(UpgradeSupervisor())
    host.refresh_services()


def find_unseen_hosts(
    host: HostConnection, hosts: Sequence[HostConnection]
) -> list[HostConnection]:
    """Return the other hosts that `host` does not see as alive."""
    alive: set[str] = set()
    if len(hosts) > 1:
        alive = {row.member for row in host.send(ListMembers()).rows if row.health == "alive"}
    return [other for other in hosts if other is not host and other.member_id not in alive]
