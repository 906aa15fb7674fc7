"""The network protections that features provide by subclassing the classes in this module.

A supervisor without such a feature uses the base class, which reports the missing protection.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

from msgspec import Struct

from supervisor.base.part import HostPart
from supervisor.gossip.records.records import Records
from supervisor.model.groups.census import Census
from supervisor.model.groups.config import make_config_key
from supervisor.model.groups.exposure import Exposure, Rejection
from supervisor.model.messages.service_status import IsolationNotice
from supervisor.model.private_network import NETWORK_GROUP, NO_NETWORK, PrivateNetwork
from supervisor.model.spec.spec import ServiceGroup, ServiceSpec

NETWORK_CONFIG_KEY: Final = make_config_key(ServiceGroup.parse(NETWORK_GROUP))
OPEN_PORTS: Final = "the service's ports are not closed"
UNFILTERED_USERS: Final = "the isolated services that it uses may be open to all users of this host"


def report_missing_feature(feature: str, impact: str) -> IsolationNotice:
    problem = f"this supervisor lacks the feature {feature}"
    return IsolationNotice(problem, impact, "install a complete release of Stead")


class BaseFirewall(HostPart):
    """A firewall that closes no port."""

    name = "firewall"

    def __init__(self, get_census: Callable[[], Census]) -> None:
        self._get_census = get_census

    @property
    def problem(self) -> IsolationNotice | None:
        """The reason why the kernel does not have the desired rules, if it does not."""
        return report_missing_feature("firewall", OPEN_PORTS)

    def hide_gateway(self, get_address: Callable[[], tuple[str, int]]) -> None:
        """Keep isolated services away from an HTTP gateway that needs no authentication."""

    def reserve_for_members(self, list_ports: Callable[[], tuple[int, ...] | None]) -> None:
        """Close TCP ports to all hosts outside the ring. None keeps the previous ports closed."""

    async def prepare_start(self) -> None:
        """Put the rules in place for a service whose release has just been prepared."""

    def get_exposure(self, name: str) -> Exposure | None:
        """Return what other hosts need to know about a service's closed ports, if it has any."""
        return None

    def hides_behind_proxy(self, spec: ServiceSpec) -> bool:
        """Return whether visitors can reach a service only through the reverse proxy."""
        return False

    def list_rejections(self, name: str) -> list[Rejection]:
        """Return the connections of an isolated service that the current rules have rejected."""
        return []

    def list_notices(self, spec: ServiceSpec) -> list[IsolationNotice]:
        """Describe the ports of a service that are open, or closed, against the user's intent."""
        if spec.isolate:
            return [report_missing_feature("firewall", OPEN_PORTS)]
        census = self._get_census()
        groups = (str(spec.service_group), *(bind.group for bind in spec.binds))
        if any(member.exposure for group in groups for member in census.members(group)):
            return [report_missing_feature("firewall", UNFILTERED_USERS)]
        return []


class TunnelProblem(Struct, frozen=True):
    """Why traffic cannot pass the tunnel, and what helps. It is false if there is no problem."""

    cause: str = ""
    advice: str = ""

    def __bool__(self) -> bool:
        return bool(self.cause)

    def __str__(self) -> str:
        return f"{self.cause}; next: {self.advice}" if self.advice else self.cause


NO_PROBLEM: Final = TunnelProblem()


class Detour(Struct, frozen=True):
    """A link that works at `endpoint`, because the peer's `preferred` address has failed."""

    member_id: str
    preferred: str
    endpoint: str


class BaseTunnel:
    """A tunnel that carries no traffic, so that all members are reached at their ring address."""

    def __init__(self, records: Records) -> None:
        self._records = records
        self.problem = NO_PROBLEM

    def read_network(self) -> PrivateNetwork:
        """Return the tunnel addresses. The same object is returned until they change."""
        return NO_NETWORK

    def list_detours(self) -> list[Detour]:
        return []

    def list_notices(self) -> list[IsolationNotice]:
        """Report a private network that is configured, but that this host ignores."""
        record = self._records.get(NETWORK_CONFIG_KEY)
        if record is None or record.body is None:
            return []
        return [report_missing_feature("private_network", "traffic does not use the tunnel")]
