"""Notice when the reverse proxy on another host stops accepting connections.

A host cannot test its own firewall, so the hosts test each other. A port that has never been open
to this host is no failure, because a firewall may admit only a load balancer.

A closed port is a *symptom*, which becomes an incident once it has lasted for REPORT_AFTER_S.
"""

from __future__ import annotations

import asyncio
from collections.abc import Collection, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final, NamedTuple

from steadlib.errors import SteadError
from steadlib.files import write_atomic
from supervisor.base import clock
from supervisor.gossip.membership.members import RingMember
from supervisor.health.symptoms.core.crash_and_error_rules import PORT_TOPIC
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.service import site_probe

REPORT_AFTER_S: Final = 30.0  # Two checks, and longer than the ring needs to notice a lost host.


class WebPort(NamedTuple):
    """A port of another host's proxy, and the group to which an incident about it belongs."""

    group: str
    peer: RingMember
    port: int


class PortWatch:
    """The periodic test. `path` has a line `MEMBER_ID ADDRESS PORT` for each port that was open."""

    def __init__(self, path: Path) -> None:
        self._path = path
        self._known_open: set[str] = set()
        with suppress(OSError, UnicodeError):
            self._known_open = set(self._path.read_text().splitlines())

    async def check(self, ports: Sequence[WebPort], member_ids: Collection[str]) -> list[Symptom]:
        """Test the ports. The hosts that are not among `member_ids` may be forgotten."""
        known_before = set(self._known_open)
        results = await asyncio.gather(*map(self._check_port, ports))
        if self._known_open != known_before:
            self._known_open = {
                key for key in self._known_open if key.partition(" ")[0] in member_ids
            }
            text = "".join(f"{key}\n" for key in sorted(self._known_open))
            with suppress(OSError, SteadError):  # A full disk is an incident of its own.
                await asyncio.to_thread(write_atomic, self._path, text.encode())
        return [symptom for symptom in results if symptom is not None]

    async def _check_port(self, web_port: WebPort) -> Symptom | None:
        group, peer, port = web_port
        name, address = peer.announcement.name, peer.announcement.host
        key = f"{peer.id.hex()} {address} {port}"
        if await site_probe.try_connection(address, port) is None:
            self._known_open.add(key)
            return None
        if key not in self._known_open:
            return None
        reason = f"port {port} of {name} can no longer be reached from the other hosts"
        return Symptom(
            kind=IncidentKind.DEGRADED,
            group=group,
            host=name,
            topic=PORT_TOPIC,
            failure=ServiceFailure(reason=reason, since=round(clock.wall())),
            next_step=f"allow TCP port {port} in the firewalls of {name}",
            report_after_s=REPORT_AFTER_S,
        )
