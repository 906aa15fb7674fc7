"""How the hosts of a fleet compare with its declaration, and who has changed it.

The *declaration* is the fleet file as the ring stores it, and each published one is a numbered
*revision*. A `FleetHost` is one member's report, with a `FleetService` for each of its services. A
`GroupStatus` is one row of `stead fleet status`, whose *drift* lists the differences from the file.
"""

from enum import StrEnum
from typing import Annotated

from msgspec import Meta, Struct

from steadlib.limits import FACT_NAME_MAX
from steadlib.version import is_oldest

# A SHA-1 or SHA-256 hash. Clients pass a commit to Git, so it must not look like an option.
HexHash = Annotated[str, Meta(pattern=r"^[0-9a-f]{40,64}\Z")]


class Convergence(StrEnum):
    """How a service on one host compares with its declaration."""

    CONVERGED = "converged"
    PENDING = "pending"
    FAILED = "failed"  # The service cannot be loaded or started.
    STOPPED = "stopped"  # An operator has stopped the service.
    MANUAL = "manual"  # An operator has loaded or changed the service by hand.


class FleetService(Struct, frozen=True, kw_only=True, omit_defaults=True):
    state: Convergence
    reason: str = ""
    next_step: str = ""
    is_blocked: bool = False  # Whether the host is retrying, as it does for a missing package.
    is_outdated: bool = False  # Whether it has an earlier spec that no rollout will replace.
    version: int | None = None  # The version of the configuration that a rollout has given it.
    job_release: str = ""  # A job's release. The census has those of other services.


class HostSystem(Struct, frozen=True, kw_only=True, omit_defaults=True):
    """What decides which packages a host can run."""

    build: str = ""  # The build ID of its Stead.
    target: str = ""
    glibc: str = ""
    uses_depot_token: bool = False  # Whether it can download from a private depot of the fleet.


class FleetHost(Struct, kw_only=True):
    name: str
    member_id: str
    is_reachable: bool
    is_supported: bool  # Whether its version of Stead can follow the declaration.
    is_current: bool = True  # Whether it follows the current revision.
    problem: str = ""  # Why it cannot follow the declaration at all.
    roles: list[str] = []  # The roles that the file gives it, and those that it claims.
    claimed_roles: list[str] = []  # The roles from its own options or its EC2 tag.
    revision: int = 0  # The newest revision that it has seen.
    services: dict[str, FleetService] = {}
    system: HostSystem = HostSystem()
    has_nft: bool = False  # Whether it had `nft` when it last followed the declaration.
    address: str = ""  # Its IP address in the ring.
    has_namesake: bool = False  # Whether another member has the same name.
    version: str = ""  # That of its Stead. A responding host with Stead 0.5.0 omits it.

    @property
    def may_run_oldest_version(self) -> bool:
        """Whether its Stead is 0.5.0 or unknown."""
        return not self.version or is_oldest(self.version) or not self.is_supported

    @property
    def label(self) -> str:
        """The name in messages. It includes a prefix of the ID only if that is needed."""
        return f"{self.name} ({self.target})" if self.has_namesake else self.name

    @property
    def target(self) -> str:
        """The word that selects this host in a command."""
        return self.member_id[:8] if self.has_namesake else self.name


class Checkout(Struct, frozen=True, kw_only=True):
    """The Git checkout from which a fleet file was applied."""

    by: Annotated[str, Meta(max_length=FACT_NAME_MAX)]  # The user, as Git knows them.
    commit: HexHash
    committed_at: float  # A Unix time.
    dirty: bool  # Whether the file or the sources of its plans had uncommitted changes.
    file_hash: HexHash  # It identifies the file's text after a rebase or a squash.

    def __str__(self) -> str:
        suffix = " with uncommitted changes" if self.dirty else ""
        return f"{self.commit[:7]}{suffix}"


class FleetRevision(Struct, kw_only=True):
    """One entry in the history of applies."""

    revision: int
    by: str
    at: float
    summary: str
    services: list[str] = []  # The services that it has changed.
    checkout: Checkout | None = None  # None if the file was not in Git.
    releases: dict[str, str] = {}  # The release of each service that has a plan.
    # The earlier version of each GROUP:KEY whose secret it has changed.
    replaced_secrets: dict[str, int] = {}
    has_failed: bool = False

    @property
    def author(self) -> str:
        """Who applied the revision. Over SSH, the host itself only knows that it was root."""
        return self.checkout.by if self.by == "root" and self.checkout is not None else self.by


class Problem(Struct, frozen=True, kw_only=True):
    """A cause that `stead fleet status` shows first, with its effects and its remedy."""

    kind: str  # A `ProblemKind`, or a kind of a later version.
    level: str
    group: str
    hosts: tuple[str, ...]
    text: str
    symptoms: tuple[str, ...]
    next_step: str
    need: str = ""  # The kind of requirement that the cause itself contradicts, if any.
    topic: str = ""  # That requirement's domain, process or bound group.
    incident_topic: str = ""
    since: float = 0.0  # The Unix time at which its incident began, or 0.


class RequirementState(StrEnum):
    MET = "met"
    FAILED = "failed"
    UNKNOWN = "unknown"


class RequirementRow(Struct, frozen=True, kw_only=True):
    """The result of one requirement on these hosts. `age_s` is that of the oldest evidence."""

    need: str
    group: str
    topic: str
    hosts: tuple[str, ...] = ()
    state: RequirementState
    evidence: str
    age_s: int = 0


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
    matches: bool  # Whether there is no drift, so that all of its requirements are met.
