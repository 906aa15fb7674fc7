"""Messages about the health of a project."""

from msgspec import Struct

from supervisor.base.control.messages import OperatorRole, Request
from supervisor.features.projects.checks import Check
from supervisor.features.projects.copies import DataLoss
from supervisor.model.backups.backup_state import BackupState


class ProjectReport(Struct, kw_only=True):
    checks: list[Check]  # Those that did not pass. They are not grouped by cause.
    backup: BackupState = BackupState()  # What the data host has last published.
    losses: list[DataLoss] = []


class CheckProject(Request[ProjectReport], tag="project checks"):
    """Run this host's checks of a project, and add what it observes of the other hosts."""

    required_role = OperatorRole.VIEW
    service: str


class ArchiverView(Struct, frozen=True, kw_only=True):
    """What a project's archiver needs to know of the ring. It is empty on a host without a role."""

    generation: int = 0
    is_source: bool = False  # Whether this host has the data.
    listen_ip: str = ""  # This host's address in the private network, if the project uses that.
    peer_ip: str = ""  # The address of the other archiver's host.
    postgresql_port: int = 0
    postgresql_release: str = ""
    can_back_up: bool = False  # Whether the application is loaded and its databases are serving.


class GetArchiverView(Request[ArchiverView], tag="project archiver"):
    required_role = OperatorRole.VIEW
    service: str
