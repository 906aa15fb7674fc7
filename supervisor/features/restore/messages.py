"""Requests and replies for `stead rollout restore`.

A restore returns service groups to the releases and configurations that they had at an earlier
time. The groups are restored in numbered stages.
"""

from msgspec import Struct, field

from supervisor.base.control.messages import Duration, OperatorRole, Request


class Comparison[T](Struct):
    """A value as it is now and as it was at the time to restore."""

    now: T
    then: T


class KeyComparison(Struct):
    key: str
    now: object
    then: object


class GroupDifference(Struct):
    """The changes that a restore would make to one group."""

    group: str
    action: str
    reason: str = field(name="because")
    stage: int | None
    hosts: int
    release: Comparison[str | None]
    version: Comparison[int | None]
    config: list[KeyComparison]
    schema_missing: bool
    routes: Comparison[list[str]]
    notes: list[str]


class RestoreObstacle(Struct):
    """An error that prevents a restore: its subject, its cause and a suggested command."""

    subject: str = field(name="thing")
    cause: str
    next: str


class RestoreDifference(Struct):
    """The preview of a restore."""

    at: str  # The time to restore.
    ago: str
    undo: bool  # Whether this reverts the previous restore.
    digest: str  # The value to pass as `StartRestore.digest`.
    changes: int
    replaces: str | None  # The title of an unfinished restore that this one would replace.
    obstacle: RestoreObstacle | None
    groups: list[GroupDifference]


class RestoredGroup(Struct):
    stage: int
    group: str
    state: str
    running_description: str = field(name="runs")  # A description of what the group is running.
    reason: str = field(name="because")


class RestoreStatus(Struct):
    result: str
    is_unfinished: bool = field(name="open")  # Whether the restore is unfinished.
    at: str  # The time that is being restored.
    undo: bool  # Whether this reverts the previous restore.
    by: str
    operator_reason: str = field(name="why")
    began: str
    next: str  # A suggested command.
    groups: list[RestoredGroup]


class RestoreSelection[Reply](Request[Reply], kw_only=True):
    """The point in time and the groups to restore. Group names are comma-separated."""

    at: str = ""
    undo: bool = False  # Revert the previous restore.
    groups: str = ""
    excluded_groups: str = field(name="without", default="")  # The groups to exclude.
    # Ignore freezes, update windows and active alarms.
    ignore_windows: bool = field(name="now", default=False)
    # Accept releases that are in quarantine.
    allow_quarantined: bool = field(name="despite", default=False)
    policy: dict[str, object] = {}  # Rollout options in the format of a spec file.


class PreviewRestore(RestoreSelection[RestoreDifference], tag="deploy restore difference"):
    required_role = OperatorRole.VIEW
    reveal: bool = False


class StartRestore(RestoreSelection[RestoreStatus], tag="deploy restore"):
    required_role = OperatorRole.OPERATE
    digest: str = ""  # The digest of the diff that the operator confirmed.
    operator_reason: str = field(name="why", default="")
    wait_s: Duration = 0


class GetRestore(Request[RestoreStatus], tag="deploy restore status"):
    required_role = OperatorRole.VIEW
    wait_s: Duration = 0
