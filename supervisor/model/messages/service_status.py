"""Requests and replies for `stead svc status`. Fields are declared in output order.

In every row, `because` explains the state.
"""

from typing import Final

from msgspec import UNSET, Struct, UnsetType, field
from msgspec.structs import asdict

from hart.image.rules import UnsavedData
from supervisor.base.control.messages import Duration, OperatorRole, Request

# The state of a service that has only an unreadable spec file.
INVALID_SPEC: Final = "invalid-spec"


class RunRow(Struct, kw_only=True):
    """One run of a job. Its arguments are omitted, because they may be secret."""

    id: str
    outcome: str
    because: str
    due: str | None = None
    began: str | None = None
    ended: str | None = None
    code: int | None = None
    signal: int | None = None
    interrupted: bool = False  # Whether it was stopped without another run replacing it.


class IsolationNotice(Struct, frozen=True):
    """A part of a service's isolation that is not in force, or that gets in the service's way."""

    problem: str
    impact: str
    fix: str

    def __str__(self) -> str:
        return f"{self.problem}, so {self.impact}; next: {self.fix}"


class BalancerRow(Struct, omit_defaults=True):
    """The last response of a load balancer. `ok` is None until it has responded."""

    load_balancer: str
    ok: bool | None = None
    reason: str | None = field(name="because", default=None)


class InstanceRow(Struct, kw_only=True):
    """The instance that is starting or stopping during a zero-downtime update."""

    release: str | None
    state: str
    pid: int | None
    reason: str = field(name="because")


class DecisionRow(Struct, kw_only=True):
    """One of the supervisor's recent decisions about a service."""

    at: str
    state: str
    reason: str = field(name="because")


class ProcessRow(Struct, kw_only=True):
    """An additional process of a service. The fields have the same meaning as in ServiceRow."""

    process: str
    state: str
    ready: bool = False
    health: str = "unknown"
    since: str | None = None
    pid: int | None = None
    restarts: int = 0
    failures: int = 0
    because: str = ""
    summary: str | UnsetType = UNSET
    last_lines: list[str] = []
    containment: str | None = None
    schedule: str | UnsetType = UNSET
    overlap: str | UnsetType | None = UNSET
    next_run: str | UnsetType | None = UNSET
    queued: bool | UnsetType = UNSET
    skipped: int | UnsetType = UNSET
    last_run: str | UnsetType | None = UNSET
    runs: list[RunRow] | UnsetType = UNSET


class ServiceRow(Struct, kw_only=True):
    """The status of a service. In the state INVALID_SPEC, nearly all fields have their defaults."""

    service: str
    group: str | None = None
    ident: str | None = None
    release: str | None = None
    desired: str | None = None
    state: str
    ready: bool = False
    has_served: bool | UnsetType = UNSET  # Whether it has ever served for a whole trial period.
    health: str = "unknown"
    since: str | None = None
    pid: int | None = None
    restarts: int = 0
    restarts_after_failures: int | UnsetType = UNSET
    failures: int = 0
    because: str = ""
    summary: str | UnsetType = UNSET  # `because` without `last_lines`, `degraded` and `spec_error`.
    last_lines: list[str] = []  # The last lines of the service's output.
    degraded: str | None = None  # Problems that do not stop the service.
    notice: str | None = None  # A notice about the user as which the service runs.
    # The reason why the service runs as root instead of its package's user.
    as_root: str | UnsetType | None = UNSET
    data: str | None = None  # Notices about the service's data.
    unsaved: UnsavedData | UnsetType = UNSET  # The data that an image has outside its volumes.
    containment: str | None = None  # How the service's processes are grouped and limited.
    less: list[str] = []  # The resource limits that cannot be enforced.
    isolation: list[IsolationNotice] | UnsetType = UNSET  # Only an isolated service has this.
    conflicts: list[str] | UnsetType = UNSET  # The group's changes that lost to concurrent ones.
    lock: list[str] | UnsetType = UNSET  # What the ring lock keeps from being in effect.
    channel: str | None = None
    strategy: str | None = None
    update: str | None = None  # The latest message about updates.
    available: str | None = None  # A release in the channel that is available as an update.
    on_trial: str | None = None  # The new release, while it can still be rolled back.
    quarantined: str | None = None  # A release that failed and is excluded from updates.
    quarantine_reason: str | UnsetType = UNSET
    load_balancers: list[BalancerRow] | UnsetType = UNSET
    awaits: str | UnsetType = UNSET  # The reason why the service is not receiving requests yet.
    # The `sys.ip` that the service was configured with. Only hosts with a tunnel report it.
    address: str | UnsetType = UNSET
    awaits_restart: bool | UnsetType = UNSET  # Such hosts also report a delayed restart.
    binds: list[str] = []
    after: list[str] = []
    requires_ready: list[str] = []
    bundle: str | None = None
    aws_role: str | UnsetType = UNSET

    # Only jobs have these fields.
    schedule: str | UnsetType = UNSET
    overlap: str | UnsetType | None = UNSET
    next_run: str | UnsetType | None = UNSET
    queued: bool | UnsetType = UNSET
    skipped: int | UnsetType = UNSET
    last_run: str | UnsetType | None = UNSET
    runs: list[RunRow] | UnsetType = UNSET

    # The new and the old instance during a zero-downtime update.
    next: InstanceRow | UnsetType = UNSET
    earlier: InstanceRow | UnsetType = UNSET
    processes: list[ProcessRow] | UnsetType = UNSET
    config: int | None = None  # The version of the group's configuration.
    hooks: dict[str, str] = {}
    why: list[DecisionRow] = []

    # Only the reply to GetStatus has these fields. The last two are set only if `overlap` was
    # requested.
    held_back: str | UnsetType | None = UNSET  # The reason why the service was not started.
    spec_error: str | UnsetType | None = UNSET
    can_overlap: bool | UnsetType = UNSET
    can_count_warm_up: bool | UnsetType = UNSET

    @property
    def is_isolated(self) -> bool:
        return self.isolation is not UNSET

    def for_process(self, process: ProcessRow) -> ServiceRow:
        """Convert a process row to a service row that is named after the process."""
        fields = asdict(process)
        return ServiceRow(service=fields.pop("process"), desired=self.desired, **fields)


class GetStatus(Request[list[ServiceRow]], tag="status"):
    required_role = OperatorRole.VIEW
    name: str | None = None  # A service or a bundle; None selects all services.
    wait_s: Duration = 0  # How long to wait until the services are ready.
    overlap: bool = False  # Also check whether a zero-downtime update is possible.
