"""How the hosts of a fleet compare with its declaration, and who has changed it."""

from enum import StrEnum

from msgspec import Struct


class Convergence(StrEnum):
    """How a service on one host compares with its declaration."""

    CONVERGED = "converged"
    PENDING = "pending"
    FAILED = "failed"  # The declared spec failed or was undone.
    STOPPED = "stopped"  # An operator has stopped the service.
    MANUAL = "manual"  # An operator has loaded or changed the service by hand.


class FleetService(Struct, frozen=True, kw_only=True, omit_defaults=True):
    state: Convergence
    reason: str = ""
    next_step: str = ""
    is_blocked: bool = False  # Whether the host is retrying, as it does for a missing package.
    is_undone: bool = False  # Whether the host has returned, or is returning, to an earlier spec.
    is_on_trial: bool = False  # Whether a restart for a new spec may still fail.


class FleetHost(Struct, kw_only=True):
    name: str
    member_id: str
    is_reachable: bool
    is_supported: bool  # Whether its version of Stead follows declarations.
    is_current: bool = True  # Whether it follows the current revision.
    problem: str = ""  # Why it cannot follow the declaration at all.
    roles: list[str] = []  # Its pinned and claimed roles.
    claimed_roles: list[str] = []  # The roles from its own options or its EC2 tag.
    revision: int = 0  # The newest revision that it has seen.
    services: dict[str, FleetService] = {}


class FleetRevision(Struct, kw_only=True):
    revision: int
    by: str
    at: float
    summary: str
    services: list[str] = []  # The services that it has changed.


class GroupStatus(Struct, kw_only=True):
    """A declared service group, with its numbers of hosts."""

    group: str
    declared: int
    running: int
    healthy: int
    releases: list[str]
    held_back: str  # Why the release in its channel is not rolled out, such as a quarantine.
    leader: str
    drift: list[str]
    matches: bool  # Whether there is no drift, and every host that should serve is healthy.
