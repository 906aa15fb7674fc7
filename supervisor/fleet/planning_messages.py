"""The requests with which `stead apply` examines a ring.

The command sends InspectRing for the ring's *facts*, ReadNeeds to learn what its packages need, and
CheckGroups with a *draft* of each group, for which the host returns a *verdict*.

- A secret's *readers* are the hosts that can decrypt it. Its *stamp* is the time it was set.
- AWS instances become readers through *reader rules*, which admit an IAM role, or through a *role
  key*, a key pair that all instances of a role share.
- A group's *electors* vote on its leader. Its *standing* says whether it matches the published
  file, is changing to it, was rolled back, or has drifted.
"""

from msgspec import UNSET, Struct, UnsetType

from hart.image.rules import UnsavedData
from supervisor.base.control.messages import OperatorRole, Request
from supervisor.fleet.core.declaration import ConfigScope
from supervisor.fleet.core.group_comparison import Standing
from supervisor.fleet.core.group_selection import GroupEdit
from supervisor.fleet.core.needs import PackageNeeds
from supervisor.fleet.messages import OwnerRequest


class SecretFacts(Struct, kw_only=True):
    readers: list[str]  # Member IDs.
    admitted: list[str]  # The readers that a rule or a role key has added.
    stamp: float  # The keys that one command has given the same value have the same stamp.
    is_used: bool  # Whether any stored version of the configuration refers to it.
    is_restricted: bool = False  # Whether `stead certificate hosts` has chosen its readers.
    is_exposed: bool = False  # Whether a removed reader knows the value.


class GroupFacts(Struct, kw_only=True):
    """What the ring stores about one service group, without the values of its secrets."""

    members: list[str] = []  # Member IDs, like `electors`.
    serving: list[str] = []
    electors: list[str] = []
    electorate_version: int = 0
    leader: str = ""
    secrets: dict[str, SecretFacts] = {}
    excluded: list[str] = []  # The removed readers.
    rules: str = ""  # The reader rules, and the ID of the member that wrote them.
    rules_author: str = ""
    newest_version: int = 0
    # The next fields describe the configuration that is in effect or is being rolled out.
    version: int = 0
    config: str | None = ""  # None if it cannot be read.
    author: str = ""
    file_keys: list[list[str]] = []  # The paths of the keys that a fleet file has set.
    spec: str | None = None  # None unless the declaration has the group's service.
    release: str | None = None  # None if it has no members, or if they disagree.
    good_release: str | None = None  # The release to which a failing rollout would return.
    standing: Standing | None = None  # None if the declaration does not have the group.
    freeze: str = ""  # The description of a freeze that applies to it.
    has_job_on_several_hosts: bool | None = None  # None if the responding host is too old to say.


class RoleKey(Struct, kw_only=True):
    public_key: str
    id: str  # The ID under which it is a reader.
    members: list[str]  # The members that have proved that they have it.


class RingFacts(Struct, kw_only=True):
    member_id: str  # The responding host.
    now: float
    is_locked: bool  # Whether changes to the ring need an operator's signature.
    groups: dict[str, GroupFacts]
    has_role_key: bool = False  # Whether the responding host has one, and can look up the others.
    key_holders: list[str] = []  # The members that have any role key.
    role_keys: dict[str, RoleKey] = {}
    reader_keys: dict[str, str] = {}  # The public key of every reader of a secret, by its ID.
    jobs: dict[str, list[str]] = {}  # The services that have jobs, by member ID.
    expelled: list[str] = []  # The IDs of the hosts that cannot obtain the present ring key.
    missing_hosts_reason: str = ""  # Why some running hosts may not be in this host's ring.


class InspectRing(OwnerRequest[RingFacts], tag="fleet inspect"):
    required_role = OperatorRole.ADMINISTER
    roles: tuple[str, ...] = ()  # The roles whose keys are needed.


class ProjectFacts(Struct, kw_only=True):
    """What one host has of a project, an application that `stead up` has deployed."""

    service: str
    member_id: str
    is_converted: bool  # Whether a fleet file has taken it over.
    backup_services: list[str]  # Its backup job and its archiver, if they are loaded.
    services: list[str]  # The names of the application and of the servers that it may have.
    services_with_files: list[str]
    location: str  # Where this host stores its backups, or "".
    schedule: str
    copy_host: str  # The login of the host that keeps a second copy of the backups, or "".
    archives_log: bool
    unfinished_restore: str  # The command that finishes it, or "".


class InspectProjects(Request[list[ProjectFacts]], tag="fleet projects"):
    required_role = OperatorRole.ADMINISTER


class GroupDraft(Struct, kw_only=True):
    """A group as a fleet file would leave it."""

    spec: str = ""  # Empty if the file only configures the group.
    config: str = ""
    scope: ConfigScope | None = None  # None if the draft does not come from a file.
    has_variables: bool = False  # Whether it also changes keys that the file does not own.
    declared_version: int | UnsetType = UNSET  # Only a client that is too old sends this.


class GroupVerdict(Struct, kw_only=True):
    """The result of checking a draft against its package."""

    config: str  # The draft's configuration, with the types that the schema declares.
    error: str = ""
    missing_binds: list[str] = []  # The required binds whose absence is the error.
    missing_keys: list[str] = []  # The same for the required keys of the configuration.
    unchecked_reason: str = ""  # Why the package could not be read.
    misspelt_keys: dict[str, str] = {}  # The unknown keys that resemble a default, with that one.
    unknown_keys: list[str] = []  # Those at the top level without a default or a schema.
    misspelt_kept_keys: list[str] = []  # The unknown keys in [keep] that resemble a known one.
    workers: list[str] | None = None  # None if the package or the responding host cannot say.
    jobs: list[str] = []
    unmentioned_ports: list[int] = []  # The published ports that no setting or plan mentions.
    ports: list[int] = []
    default_addresses: dict[str, str] = {}  # The package's defaults for the keys with an address.
    listening_members: list[str] = []  # The members that already serve with these ports.
    secret_keys: list[str] = []  # The configuration keys that the package marks as secret.
    declared_keys: list[str] = []
    release: str | None = None  # None if the group keeps its release, or its hosts choose one.
    edit: GroupEdit | None = None  # How the draft differs from the published file and the group.
    effects: list[str] = []  # What the responding host's member does with the configuration.


class CheckGroups(OwnerRequest[dict[str, GroupVerdict]], tag="fleet check"):
    """Validate groups against their packages, without installing a package or trusting a key."""

    required_role = OperatorRole.ADMINISTER
    drafts: dict[str, GroupDraft]
    depot_url: str = ""
    depot_authority: str = ""  # The CA certificate of a depot that is not declared yet.
    origin_keys: tuple[str, ...] = ()


class ReadNeeds(OwnerRequest[dict[str, PackageNeeds]], tag="fleet needs"):
    """Return what the packages of drafts need, by service. An unreadable package is left out."""

    required_role = OperatorRole.ADMINISTER
    drafts: dict[str, GroupDraft]
    depot_url: str = ""
    depot_authority: str = ""
    origin_keys: tuple[str, ...] = ()


class ReadCollation(Request[str], tag="fleet collation"):
    """Return the collation library of a PostgreSQL release that is installed or in the depot."""

    required_role = OperatorRole.ADMINISTER
    release: str
    depot_url: str = ""
    depot_authority: str = ""
    origin_keys: tuple[str, ...] = ()


class FindUnsavedData(Request[UnsavedData | None], tag="fleet unsaved"):
    """Return the data that a service's image has written outside its volumes on this host."""

    required_role = OperatorRole.ADMINISTER
    service: str


class CheckDepot(Request[list[str]], tag="fleet depot"):
    """Return those of the releases that a depot lacks. An empty `url` means the host's own."""

    required_role = OperatorRole.ADMINISTER
    url: str
    authority: str
    releases: list[str]
