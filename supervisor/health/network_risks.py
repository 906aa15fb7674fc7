"""Notice a project's rejected connections, and the detours of its tunnel.

Neither contradicts a requirement, so each is a *notice*, which puts the project at risk.
"""

from __future__ import annotations

from collections.abc import Iterator, Mapping, Sequence
from typing import Final

from supervisor.fleet.core.apply_outcome import Finding, Kind
from supervisor.model.groups.exposure import Rejection
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.protection import Detour

TUNNEL_FALLBACK_TOPIC: Final = "tunnel fallback"
REJECTED_CLIENT_TOPIC: Final = "rejected clients"  # The name of the service follows it.
REJECTED_METADATA_TOPIC: Final = "rejected metadata requests"


def describe_detours(
    detours: Sequence[Detour], labels: Mapping[str, str], port: int
) -> Iterator[Finding]:
    """Report the links to the project's hosts that use a fallback. `labels` is by member ID."""
    for detour in detours:
        if peer := labels.get(detour.member_id):
            text = (
                f"the tunnel to {peer} has fallen back from {detour.preferred} to {detour.endpoint}"
            )
            advice = (
                f"allow UDP port {port} at {detour.preferred}; or name each host under [addresses] "
                f'in stead.toml, as in "{peer}" = "{detour.endpoint}", and run stead up'
            )
            yield Finding(Kind.NOTICE, text, "", advice, topic=TUNNEL_FALLBACK_TOPIC)


def describe_rejections(
    spec: ServiceSpec, rejections: Sequence[Rejection], *, is_application: bool
) -> Iterator[Finding]:
    """Report what the firewall has rejected for the application or for one of its servers."""
    name = spec.name
    clients = [rejection for rejection in rejections if not rejection.is_to_metadata]
    if is_application and not spec.aws_role and len(clients) < len(rejections):
        text = "isolation rejected its connections to the cloud metadata service"
        advice = (
            'if it needs cloud credentials, set aws-role = "ARN" in stead.toml (on other clouds, '
            "isolate = false) and run stead up"
        )
        yield Finding(Kind.NOTICE, text, "", advice, service=name, topic=REJECTED_METADATA_TOPIC)
    if not clients:
        return
    first, kind = clients[0], name.rpartition("-")[2]
    others = " and other addresses" if len({client.address for client in clients}) > 1 else ""
    text = f"isolation rejected connections to port {first.port} from {first.address}{others}"
    advice = "stop that client, or start it with stead run"
    if is_application:
        advice += (
            "; or, to admit every user and service at that address past the reverse proxy and its "
            f'access rules, add "{first.address}" to publish in stead.toml and run stead up'
        )
    elif kind != "memcached":
        advice += f", or connect through stead database tunnel --server {kind}"
    topic = f"{REJECTED_CLIENT_TOPIC} of {name}"
    yield Finding(Kind.NOTICE, text, "", advice, service=name, topic=topic)
