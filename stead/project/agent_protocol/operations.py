"""The request types for agent operations.

The handlers in `stead/project/agent/` implement and document the operations.

These fields have the same meaning in all requests:

- `service` is the name of the application's service, which identifies the project.
- `group` is a service group, such as `web.default`.
- `ident` is a package identifier, and `origin` is the namespace of a package.
- `home` is the user's build directory, and `source` is the directory of the source code.
- `url` and `token` give access to a depot.
- `by` names the user who makes the change.
- `readers` lists the hosts that may decrypt a secret.
- `place` is the location of the backups, and `snapshot` is the ID of a backup.
- `folder` is the path of a directory.

The field names and tags are part of the wire protocol, so some of them use older terms.
"""

from collections.abc import Mapping, Sequence
from typing import Any

from msgspec import Struct

from hart.image.rules import UnsavedData
from stead.hosts.protocol import Operation
from stead.project.agent_protocol.replies import (
    BackupReleases,
    BackupStatus,
    Claim,
    CopySurvey,
    Inventory,
    Package,
    SourceContents,
)
from stead.project.backups.cutover_rules import Outcome
from supervisor.backups.backup_manifest import StagedBackup
from supervisor.backups.log_catalog import Recovery
from supervisor.backups.snapshots import LaterBackup, ListedBackup
from supervisor.fleet.core.project_record import Restore
from supervisor.model.reverse_proxy import SiteResponse

# --- Hosts and their supervisors


class GetInventory(Operation[Inventory], tag="inventory"):
    pass


# --- Files


# --- Builds, packages and keys


class DescribePackage(Operation[Package], tag="package"):
    ident: str


class ListSigners(Operation[list[str]], tag="signers"):
    pass


class ForgetKeys(Operation[None], tag="forget_keys"):
    keys: Sequence[str]


# --- Projects


# A host adds this key to a record while a fleet file controls the application. It is never stored.
IN_FLEET_KEY = "in_fleet"


class ReadRecord(Operation[dict[str, object]], tag="record"):
    """Read a project's record, the JSON file with its state and deployment history.

    The agent does not decode the record, so keys written by newer clients are preserved.
    """

    service: str


class SaveRecord(Operation[None], tag="save_record"):
    service: str
    value: Mapping[str, object] | None


class LoadNeeds(Operation[None], tag="needs"):
    """Load the backing services, such as databases, that a release depends on."""

    ident: str
    name: str
    share_with: Sequence[str]  # The member IDs of the other hosts that use these services.
    isolate: bool = False
    releases: Mapping[str, str] = {}  # The exact releases to load, by the kind of service.


class GetDatabasePassword(Operation[str], tag="database_password"):
    service: str


class ReplaceDatabasePassword(Operation[None], tag="replace_database_password"):
    service: str
    kind: str  # The kind of server, such as `postgresql`.
    readers: Sequence[str]  # The member IDs of the hosts that run the application.
    by: str
    wait_s: float


class FindUnsavedData(Operation[list[UnsavedData]], tag="unsaved_data"):
    """Describe the data outside the volumes of the application's image, if there is any."""

    service: str


class PrepareImage(Operation[None], tag="prepare_image"):
    """Unpack the image of `release`, unless replacing `current` with it would lose data."""

    service: str
    current: str
    release: str


class DeleteSecrets(Operation[list[str]], tag="delete_secrets"):
    service: str
    with_proxy: bool  # Whether to delete the secrets of the reverse proxy too.


class PurgeProject(Operation[list[str]], tag="purge_project"):
    service: str
    origin: str


# --- Settings of service groups


class ReadConfig(Operation[dict[str, Any]], tag="applied"):
    group: str


class ListClaims(Operation[list[Claim]], tag="claims"):
    pass


class StoreSecrets(Operation[None], tag="store_secrets"):
    group: str
    values: Mapping[str, str]
    readers: Sequence[str]
    by: str


class CompareSecrets(Operation[list[str]], tag="compare_secrets"):
    group: str
    values: Mapping[str, str]


class HideSecrets(Operation[list[str]], tag="without_secrets"):
    """Replace the group's secrets in `texts` with asterisks."""

    group: str
    texts: Sequence[str]


class ForgetSecrets(Operation[None], tag="forget_secrets"):
    group: str
    names: Sequence[str]
    by: str


class ReplaceFiles(Operation[None], tag="replace_files"):
    group: str
    files: Mapping[str, str]
    by: str


# --- Probes


class ProbeSite(Operation[SiteResponse], tag="probe_site"):
    domain: str
    secure: bool  # Whether to use HTTPS.
    timeout_s: float


class ProbeCertificate(Operation[str], tag="served_fingerprint"):
    domain: str


class CheckWebhook(Operation[None], tag="check_webhook"):
    address: str


# --- Backups and restores


class BackupKey(Operation[str], tag="backup_key"):
    service: str
    key: str | None = None  # If given, this key is stored before it is returned.


class SetBackupLogin(Operation[str], tag="backup_login"):
    service: str
    config: Mapping[str, str]
    host_keys: Sequence[str]


class SetBackupCredentials(Operation[None], tag="backup_credentials"):
    service: str
    credentials: Mapping[str, str]


class ConfigureBackups(Operation[None], tag="configure_backups"):
    service: str
    place: str


class SurveyCopy(Operation[CopySurvey], tag="survey_copy"):
    service: str


class GetBackupStatus(Operation[BackupStatus], tag="backup_state"):
    service: str


class ListBackups(Operation[list[ListedBackup]], tag="snapshots"):
    service: str


class PackBackups(Operation[None], tag="pack_backups"):
    service: str
    folder: str


class RepositoryAccess(Struct, frozen=True):
    """The location and the key of a repository that the project `origin` has written."""

    origin: str
    place: str
    key: str


class ReadSource(Operation[SourceContents], tag="read_source"):
    service: str
    origin: str  # The project that has written the repository.
    place: str
    keys: Sequence[str]  # The encryption keys to try.
    is_log: bool = False


class PackRepository(Operation[None], tag="pack_repository"):
    service: str
    path: str


class KeepPackages(Operation[None], tag="keep_packages"):
    service: str


class ReadBackupReleases(Operation[BackupReleases], tag="backup_releases"):
    service: str
    source: RepositoryAccess
    snapshot: str


class InstallKeptRelease(Operation[list[str]], tag="install_kept_release"):
    service: str
    source: RepositoryAccess
    snapshot: str
    release: str


class StageBackup(Operation[StagedBackup], tag="stage_backup"):
    service: str
    place: str
    key: str
    snapshot: str
    packages: Mapping[str, str]  # The package ident for each of the project's services.
    # Whether the services that are not loaded yet will be isolated. With None, the backup decides.
    isolate: bool | None = None
    origin: str = ""  # The project that made the backup, if that is not `service`.
    # PostgreSQL's data can come from the log, or from the dump in another backup.
    log: tuple[RepositoryAccess, Recovery] | None = None
    dump_snapshot: str = ""
    later: LaterBackup | None = None


class DiscardStaged(Operation[None], tag="discard_snapshot"):
    service: str


class BeginCutover(Operation[None], tag="begin_cutover"):
    """Begin the switch from the live data to the restored data."""

    service: str
    name: str  # The ID of the cutover.
    by: str
    coordinator: str  # The member ID of the host that decides the outcome.
    load: Sequence[str]  # The `svc load` command that starts the application afterwards.
    restore: Restore | None = None
    lost_members: Sequence[str] = ()  # The member IDs of the project's unreachable hosts.


class ExchangeData(Operation[list[str]], tag="exchange_data"):
    service: str


class SettleCutover(Operation[Outcome], tag="settle_cutover"):
    service: str
    outcome: Outcome | None = None


class WithdrawOutcome(Operation[None], tag="withdraw_outcome"):
    name: str
