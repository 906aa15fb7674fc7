"""The requests that show a project's history, and change the project without its file.

Each `ProjectEdit` is an ordinary revision of the project's declaration, for which AwaitFleet waits.
"""

from msgspec import Struct

from supervisor.base.control.messages import OperatorRole
from supervisor.fleet.core.project_history import Entry
from supervisor.fleet.core.unfinished_restore import UnfinishedRestore
from supervisor.fleet.messages import OwnerRequest


class ProjectHistory(Struct, kw_only=True):
    revision: int
    entries: list[Entry]  # Newest first.
    is_changing: bool  # Whether the hosts have yet to finish or to undo the last change.
    revertible_to: Entry | None  # The state to which the role `operate` may return.


class GetProjectHistory(OwnerRequest[ProjectHistory], tag="project history"):
    required_role = OperatorRole.VIEW


class RecordRestore(OwnerRequest[None], tag="project restore", kw_only=True):
    """Record a restore that is about to begin, or with None that its command has finished."""

    required_role = OperatorRole.ADMINISTER
    restore: UnfinishedRestore | None = None


class EditResult(Struct, kw_only=True):
    revision: int
    release: str
    commit: str = ""
    changed: list[str]  # The names of the variables that get other values.


class ProjectEdit(OwnerRequest[EditResult], kw_only=True):
    expected_revision: int
    author: str = ""  # The user as Git knows them. A token's name takes its place.


class SetVariables(ProjectEdit, tag="project set", kw_only=True):
    """Change the variables of a project's application. New secrets must already be stored."""

    required_role = OperatorRole.ADMINISTER
    body: bytes  # The new values, as TOML.
    unset: tuple[str, ...] = ()  # Dotted keys.
    may_skip_turns: bool = False  # Whether a host that can overlap its instances need not wait.


class RollBackProject(ProjectEdit, tag="project rollback", kw_only=True):
    """Return to the release and the variables of a state, or of the one before the last change.

    The role `operate` may only revert the last change, if that has affected nothing else.
    """

    required_role = OperatorRole.OPERATE
    number: int | None = None


class StopProject(ProjectEdit, tag="project stop", kw_only=True):
    """Declare all of a project's services as stopped."""

    required_role = OperatorRole.ADMINISTER
