"""Turn a project's faulty tunnel links and rejected connections into symptoms."""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from typing import Final

from msgspec import Struct

from supervisor.features.private_network.rules import LinkFault, describe_link
from supervisor.fleet.core.project_record import Record
from supervisor.model.groups.census import ServiceFailure
from supervisor.model.groups.exposure import Rejection
from supervisor.model.spec.spec import ServiceSpec
from supervisor.model.symptom import IncidentKind, Symptom
from supervisor.model.verdict import Level

BROKEN_TUNNEL_TOPIC: Final = "broken tunnel"
TUNNEL_FALLBACK_TOPIC: Final = "tunnel fallback"
ADDRESS_FALLBACK_TOPIC: Final = "ring address"
REJECTED_CLIENT_TOPIC: Final = "rejected clients"  # The name of the service follows it.
REJECTED_METADATA_TOPIC: Final = "rejected metadata requests"


class NetworkCheck(Struct, frozen=True, kw_only=True):
    """One host's view of the network of the project whose application is `service`."""

    service: str
    record: Record
    member_id: str
    hostname: str
    now: float

    def check_address(self, address: str) -> Iterator[Symptom]:
        """Report a ring address that differs from the host's entry in [addresses]."""
        for host in self.record.hosts.values():
            stated = self.record.get_stated_address(host.login.rpartition("@")[2])
            if host.member_id == self.member_id and stated not in ("", address):
                yield self._build(
                    ADDRESS_FALLBACK_TOPIC,
                    f"the ring uses {address} instead of {stated}",
                    f"repair that network or correct [addresses] in stead.toml, and run {self._up}",
                    host=self.hostname,
                )

    def check_links(self, faults: Iterable[LinkFault], port: int) -> Iterator[Symptom]:
        """Report the first broken link, or else the first one that uses a fallback.

        The symptom belongs to no host, so that both ends of a link report the same incident.
        """
        labels = {
            host.member_id: host.login.rpartition("@")[2]
            for host in self.record.hosts.values()
            if not host.departed
        }
        own_faults = [fault for fault in faults if fault.member_id in labels]
        if not own_faults:
            return
        fault = min(own_faults, key=lambda fault: (not fault.is_broken, labels[fault.member_id]))
        own, peer = labels.get(self.member_id, self.hostname), labels[fault.member_id]
        if fault.link is None or fault.is_broken:
            cause, advice = describe_link(fault.link, peer, port)
            next_step = f"{advice}, then run {self._up}"
            yield self._build(BROKEN_TUNNEL_TOPIC, f"{own} {cause}", next_step, level=Level.FAILED)
        else:
            yield self._build(
                TUNNEL_FALLBACK_TOPIC,
                f"the tunnel from {own} to {peer} has fallen back from {fault.link.preferred} to "
                f"{fault.link.endpoint}",
                f"allow UDP port {port} at {fault.link.preferred}; or name each host under "
                f'[addresses] in stead.toml, as in "{peer}" = "{fault.link.endpoint}", and run '
                f"{self._up}",
            )

    def check_rejections(
        self, spec: ServiceSpec, rejections: Sequence[Rejection]
    ) -> Iterator[Symptom]:
        """Report what the firewall has rejected for the application or for one of its servers."""
        clients = [rejection for rejection in rejections if not rejection.is_to_metadata]
        if spec.name == self.service and not spec.aws_role and len(clients) < len(rejections):
            yield self._build(
                REJECTED_METADATA_TOPIC,
                f"isolation rejected connections from {spec.name} to the cloud metadata service",
                'if it needs cloud credentials, set aws-role = "ARN" in stead.toml (on other '
                f"clouds, isolate = false) and run {self._up}",
                host=self.hostname,
            )
        if not clients:
            return
        first, run = clients[0], self.record.format_command(self.service, "run")
        others = " and other addresses" if len({client.address for client in clients}) > 1 else ""
        if spec.name == self.service:
            remedy = (
                f'past the reverse proxy and its access rules, add "{first.address}" '
                f"to publish in stead.toml and run {self._up}"
            )
        else:
            if not spec.name.endswith("-memcached"):
                tunnel = f"database tunnel --server {spec.name.rpartition('-')[2]}"
                run += f", or connect through {self.record.format_command(self.service, tunnel)}"
            options = " ".join(f"--publish {source}" for source in (*spec.publish, first.address))
            remedy = (
                f"to the database, run on {self.hostname}: sudo stead svc load {spec.ident} "
                f"--name {spec.name} --force {options}"
            )
        yield self._build(
            f"{REJECTED_CLIENT_TOPIC} of {spec.name}",
            f"isolation rejected connections to port {first.port} of {spec.name} from "
            f"{first.address}{others}",
            f"stop that client, or start it with {run}; "
            f"or, to admit every user and service at that address {remedy}",
            host=self.hostname,
        )

    @property
    def _up(self) -> str:
        return self.record.format_command(self.service, "up")

    def _build(
        self,
        topic: str,
        reason: str,
        next_step: str,
        *,
        host: str = "",
        level: Level = Level.AT_RISK,
    ) -> Symptom:
        return Symptom(
            kind=IncidentKind.DEGRADED,
            group=f"{self.service}.default",
            host=host,
            topic=topic,
            failure=ServiceFailure(reason=reason, since=round(self.now)),
            next_step=next_step,
            level=level,
        )
