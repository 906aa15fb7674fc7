"""The requests that back up and restore a fleet's service. Each goes to a host that runs it."""

from steadlib.limits import JOB_WAIT_S
from supervisor.base.control.messages import Duration, OperatorRole, Request
from supervisor.fleet.core.data_reports import DataStatus, RestoreId
from supervisor.fleet.messages import PublishFleet
from supervisor.model.backups.tasks import (
    BackupContents,
    BackupSource,
    Catalog,
    CopySpace,
    Location,
    NewestBackup,
    RestorePoint,
)


class BackUpService(Request[DataStatus], tag="data backup", kw_only=True):
    required_role = OperatorRole.OPERATE
    service: str
    test: bool = False
    may_expire: bool = True  # A restore that has chosen an old backup must not lose it.


class BackUpElsewhere(Request[None], tag="data trial", kw_only=True):
    """Make and test one backup at another location. The declared backups continue unchanged."""

    required_role = OperatorRole.ADMINISTER
    service: str
    location: Location


class AwaitBackupCopies(Request[dict[str, str]], tag="data copies", kw_only=True):
    """Wait until these members have the backups until `saved`. Return the others' problems."""

    required_role = OperatorRole.OPERATE
    service: str
    saved: float
    hosts: list[str]
    wait_s: Duration


class SurveyCopySpace(Request[CopySpace], tag="data copy space", kw_only=True):
    """Measure these services' data, and the room for copies. This needs the control socket."""

    services: list[str]
    place: str


class ListServiceBackups(Request[Catalog], tag="data backups", kw_only=True):
    required_role = OperatorRole.OPERATE
    service: str


class RestoreService(Request[RestorePoint], tag="data restore", kw_only=True):
    """Replace a service's data on all of its hosts. A dry run only chooses the moment."""

    required_role = OperatorRole.ADMINISTER
    service: str
    backup_id: str = ""
    at: float | None = None
    is_latest: bool = False
    source: BackupSource | None = None  # Stead 0.5.0 ignores it, and restores its own backup.
    allows_differences: bool = False
    dry_run: bool = False
    wait_s: Duration = 0
    job_wait_s: Duration = JOB_WAIT_S  # With 0, the service stops under its running clients.
    may_return: bool = True  # Whether the former data returns if the application fails.


class StageRestore(RestoreService, tag="data restore stage", kw_only=True):
    """Stage a service's data, and switch to it once the restore's lead has begun."""

    restore_id: RestoreId
    lead: str
    lead_host: str


class RestoreTogether(RestoreService, tag="data restore together", kw_only=True):
    """Lead a restore whose `followers` are staged on these members, and publish a revision."""

    restore_id: RestoreId
    followers: dict[str, str] = {}
    publication: PublishFleet | None = None


class AcceptData(Request[str], tag="data accept", kw_only=True):
    """Let a service that waits for its data start with what this host has."""

    required_role = OperatorRole.ADMINISTER
    service: str
    newer_generation: int = 0  # One that only the operator knows of, and gives up.


class InspectBackups(Request[NewestBackup | None], tag="data inspect", kw_only=True):
    """Describe a service's newest backup, with its secrets. This needs the control socket.

    If the location's `access` is empty, the host uses that of its own services.
    """

    service: str
    location: Location
    dry_run: bool = False
    may_create: bool = False  # Whether a directory that lacks the repository gets a new one.


class ChooseRecovery(Request[RestorePoint], tag="data recovery", kw_only=True):
    """Choose what a host restores once it gets a service whose data is lost.

    Without an ID or a moment, that is the latest data. This needs the control socket. If the
    location's `access` is empty, the host uses that of its own services.
    """

    service: str
    kind: str  # The kind of database server, or "" for plain files.
    location: Location
    backup_id: str = ""
    at: float | None = None
    allows_differences: bool = False
    dry_run: bool = False


class GetProjectLocation(Request[Location], tag="data project location", kw_only=True):
    """Return the key and the access of a project's backups. This needs the control socket."""

    service: str


class ReadBackupSettings(Request[BackupContents], tag="data settings", kw_only=True):
    """Return the variables and secrets in a backup. This needs the control socket."""

    service: str
    backup_id: str
    source: BackupSource | None = None
