"""The requests and replies with which a fleet's declaration is published and observed."""

from enum import StrEnum

from msgspec import Struct

from supervisor.base.control.messages import Duration, OperatorRole, Request
from supervisor.features.fleet.core.declaration import Declaration


class Convergence(StrEnum):
    """How a service on one host compares with its declaration."""

    CONVERGED = "converged"
    PENDING = "pending"
    FAILED = "failed"  # The declared spec failed or was undone.
    STOPPED = "stopped"  # An operator has stopped the service.
    MANUAL = "manual"  # An operator has loaded or changed the service by hand.


class FleetService(Struct, kw_only=True):
    state: Convergence
    reason: str = ""


class FleetHost(Struct, kw_only=True):
    name: str
    member_id: str
    is_reachable: bool
    is_supported: bool  # Whether its version of Stead follows declarations.
    claimed_roles: list[str] = []  # The roles from its own options or its EC2 tag.
    revision: int = 0  # The newest revision that it has seen.
    services: dict[str, FleetService] = {}


class FleetRevision(Struct, kw_only=True):
    revision: int
    by: str
    at: float
    summary: str
    services: list[str] = []  # The services that it has changed.


class FleetState(Struct, kw_only=True):
    ring: str
    revision: int  # Zero if nothing has been declared.
    declaration: Declaration
    history: list[FleetRevision]
    hosts: list[FleetHost]


class GetFleet(Request[FleetState], tag="fleet state"):
    required_role = OperatorRole.VIEW


class PublishFleet(Request[int], tag="fleet publish"):
    """Replace the declaration, and return its revision. An equal declaration changes nothing."""

    required_role = OperatorRole.ADMINISTER
    declaration: Declaration
    expected_revision: int
    summary: str = ""
    dry_run: bool = False


class AwaitFleet(Request[None], tag="fleet outcome"):
    """Wait until all hosts have converged, and the groups have their declared configurations."""

    required_role = OperatorRole.VIEW
    revision: int
    wait_s: Duration
