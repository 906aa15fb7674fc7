"""Messages for `stead sup status`, `stead sup term`, `stead doctor` and `stead verify`."""

from msgspec import UNSET, Struct, UnsetType, field

from steadlib.limits import COMMAND_WAIT_S
from supervisor.base.control.messages import Duration, OperatorRole, Request


class SupervisorStatus(Struct, kw_only=True):
    """The status of a supervisor and of its holder."""

    root: str
    version: str
    build: str | UnsetType = UNSET
    member_id: str
    pid: int
    holder_pid: int
    holder_version: str
    containment: str  # How the holder groups a service's processes, such as "cgroup v2".
    uses_cgroups: bool | None = None
    supports_isolation: bool = False  # A client with Stead 0.5.0 looks for this.
    user: str  # A description of the users as which services run.
    services: int
    ready: int  # The number of services that are ready.
    # The reason why the supervisor is shutting down.
    shutdown_reason: str | None = field(name="stopping")
    # The reason why the host may be terminated soon.
    termination_risk_reason: str | None = field(name="at_risk", default=None)
    journal: str  # The path of the supervisor's decision log.
    # Error messages, each prefixed with the name of its subject.
    errors: list[str] = field(name="complaints")
    aws_calls: dict[str, int] = {}  # The number of API calls, by permission.


class GetSupervisorStatus(Request[SupervisorStatus], tag="sup status"):
    required_role = OperatorRole.VIEW


class Terminated(Struct):
    stopped: list[str]


class Terminate(Request[Terminated], tag="term"):
    required_role = OperatorRole.ADMINISTER
    wait_s: Duration = COMMAND_WAIT_S


class BeginShutdown(Request[None], tag="begin shutdown"):
    """Stop some services, while the others still serve the clients on other hosts.

    If the caller never completes the shutdown, the supervisor does so by itself.
    """

    required_role = OperatorRole.ADMINISTER
    services: list[str]
    dry_run: bool = False


class ReserveTurns(Request[None], tag="reserve turns"):
    """Wait until every service may restart, and hold these turns for a reboot that follows."""

    required_role = OperatorRole.ADMINISTER
    wait_s: Duration
