"""Messages about the health of a project."""

from msgspec import Struct

from supervisor.base.control.messages import OperatorRole, Request
from supervisor.model.projects.backup_state import BackupState
from supervisor.model.projects.checks import Check


class ProjectReport(Struct, kw_only=True):
    checks: list[Check]  # Those that did not pass. They are not grouped by cause.
    backup: BackupState = BackupState()  # What the data host has last published.


class CheckProject(Request[ProjectReport], tag="project checks"):
    """Run this host's checks of a project, and add what it observes of the other hosts."""

    required_role = OperatorRole.VIEW
    service: str
