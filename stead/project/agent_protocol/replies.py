"""The reply types of agent operations."""

from msgspec import Struct, field

from stead.hosts.replies import HeldPackages
from supervisor.backups.log_catalog import LogEntry
from supervisor.backups.snapshots import Snapshot


class Inventory(HeldPackages, kw_only=True):
    """A host's packages and projects."""

    projects: list[str] = field(default_factory=list)
    has_nft: bool = False
    # The projects' services that have lost all of their files.
    emptied_services: list[str] = field(default_factory=list)


class Package(Struct, kw_only=True):
    """The properties of an installed release that a deployment needs."""

    ident: str = ""
    name: str = ""
    binds: list[str] = []  # The names of the services that it depends on.
    data: list[str] = []  # The paths that the package declares as data.
    is_image: bool = False
    data_paths: list[str] = []  # The paths in the data directory that its templates refer to.
    overlap: bool = False  # Whether a new instance can start while the old one is still running.
    user: str | None = None
    reconfigures: bool = False  # Whether a hook applies configuration changes without a restart.
    exports: dict[str, str] = {}  # The configuration keys that it shares, such as its port.
    defaults: dict[str, object] = {}  # The default configuration.
    variables: list[str] = []  # The environment variables that its schema declares.
    accepts_any_variable: bool = False
    connections: list[str] | None = None  # The keys of [connections], if the plan has that table.
    process_connections: list[str] = []  # The keys that only some processes have.


class Claim(Struct, kw_only=True):
    """The ports on one host, and the domains in its ring, that belong to a service group."""

    group: str
    ports: list[int] = []
    domains: list[str] = []
    has_only_paths: bool = False  # Whether the group shares its domains, serving paths like /api.


class CopySurvey(Struct, kw_only=True):
    needed_bytes: int  # The space that a copy of this host's data needs.
    available_bytes: int  # The space that this host has for a copy.
    free_port: int
    data_bytes: int = 0  # The additional space that a restore of this host's data needs.


class BackupStatus(Struct, kw_only=True):
    """A serialized BackupState and the host's current time.

    `state`, `notes` and `extra` together have the fields of the BackupState.
    """

    state: dict[str, object]
    notes: list[str] = []
    extra: dict[str, object] = {}
    now: float


class SourceContents(Struct, kw_only=True):
    """The backups or the log entries in a repository, and the key that opens it."""

    key: str
    snapshots: list[Snapshot] = []
    log: list[LogEntry] = []
    problem: str = ""  # Why the host's last commits are missing from the log.


class BackupReleases(Struct, kw_only=True):
    """The fields of `BackupSettings` that say what was running."""

    commit: str = ""
    is_dirty: bool = False
    releases: dict[str, str] = {}
    groups: dict[str, object] = {}
