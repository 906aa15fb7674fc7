"""The requests and replies with which a fleet's declaration is published and observed."""

from msgspec import Struct

from supervisor.base.control.messages import Duration, OperatorRole, Request
from supervisor.features.fleet.core.declaration import Declaration
from supervisor.features.fleet.core.state import (
    Checkout,
    Convergence,
    FleetHost,
    FleetRevision,
    FleetService,
    GroupStatus,
)

__all__ = [
    "AwaitFleet",
    "Convergence",
    "FleetHost",
    "FleetRevision",
    "FleetService",
    "FleetState",
    "GetFleet",
    "PublishFleet",
]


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
    checkout: Checkout | None = None  # It is recorded in the history.


class AwaitFleet(Request[None], tag="fleet outcome"):
    """Wait until all hosts have converged, and the groups have their declared configurations."""

    required_role = OperatorRole.VIEW
    revision: int
    wait_s: Duration
    known_drift: list[str] = []  # The warnings that the client has already shown.
    secret_stamps: dict[str, float] = {}  # If set, only these values are awaited, by GROUP/KEY.


class FleetStatus(Struct, kw_only=True):
    groups: list[GroupStatus]
    undeclared: list[str]  # The groups that run although the file does not declare them.
    history: list[FleetRevision]


class GetFleetStatus(Request[FleetStatus], tag="fleet status"):
    required_role = OperatorRole.VIEW
