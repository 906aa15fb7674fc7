"""Check a project's tunnel and its rejected connections on this host."""

from __future__ import annotations

from collections.abc import Iterator
from typing import TYPE_CHECKING

from hart.runtime.backing_services import BACKING_SERVICES
from supervisor.base import clock
from supervisor.features.private_network.tunnel import get_tunnel
from supervisor.features.projects.core.network_problems import NetworkCheck
from supervisor.features.projects.record import Record
from supervisor.features.symptoms.core.incidents import Symptom

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort


def check_network(host: HostPort, service: str, record: Record) -> Iterator[Symptom]:
    check = NetworkCheck(
        service=service,
        record=record,
        member_id=host.sys.member_id,
        hostname=host.sys.hostname,
        now=clock.wall(),
    )
    yield from check.check_address(host.sys.ip)
    network = host.census.network
    users = network.users.get(f"{service}.default", frozenset())
    faults = [fault for fault in get_tunnel(host).link_faults if fault.member_id in users]
    yield from check.check_links(faults, network.port)
    for name in (service, *(f"{service}-{kind}" for kind in BACKING_SERVICES)):
        if (loaded := host.services.get(name)) is not None:
            yield from check.check_rejections(loaded.spec, host.firewall.list_rejections(name))
