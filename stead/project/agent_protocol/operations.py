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
from stead.project.agent_protocol.protocol import LOCK_PATH, Call, Operation, Response
from stead.project.agent_protocol.replies import (
    Artifact,
    BackupReleases,
    BackupStatus,
    BuilderFacts,
    ChosenBackup,
    Claim,
    CopySurvey,
    IncludedPackage,
    Inventory,
    Package,
    PackageUpdate,
    SiteResponse,
    SourceContents,
    StagedBackup,
)
from stead.project.backups.backup_catalog import ListedBackup
from stead.project.backups.cutover_rules import Outcome
from stead.project.backups.lineage import Lineage
from stead.project.backups.log_catalog import Recovery
from supervisor.features.projects.record import Restore

# --- Hosts and their supervisors


class Lock(Operation[None], tag="lock"):
    holder: str  # A description of the lock's owner, which is shown to commands that wait.
    path: str = LOCK_PATH


class ReadSnapshot(Operation[list[Response | None]], tag="snapshot"):
    """Run operations that change nothing, and return their replies, or None for each failure."""

    queries: list[Call]


class MarkRestart(Operation[None], tag="mark_restart"):
    pass


class StartSupervisor(Operation[bool], tag="start"):
    pass


class StopSupervisor(Operation[None], tag="stop"):
    pass


class UpgradeSupervisor(Operation[None], tag="upgrade"):
    pass


class ListAddresses(Operation[list[str]], tag="addresses"):
    pass


class ProbeRing(Operation[dict[str, str]], tag="probe_ring"):
    ports: dict[str, int]  # The port to connect to at each address.


class PreferAddress(Operation[None], tag="prefer_address"):
    address: str


class GetBuild(Operation[str], tag="build"):
    pass


class GetInventory(Operation[Inventory], tag="inventory"):
    pass


class Uninstall(Operation[list[str]], tag="uninstall"):
    pass


class OfferSigning(Operation[None], tag="offer_signing"):
    """Tell the agent that this client responds to a SignatureRequest."""


class Forward(Operation[object], tag="question"):
    """Pass a request to the supervisor unchanged, and relay its progress and its reply."""

    command: str
    fields: Mapping[str, object]
    starts_s: float = 0  # How long to wait for the supervisor to start.
    with_parts: bool = False  # Whether to send each part of a streamed reply as a chunk.


# --- Files


class WriteFile(Operation[None], tag="receive"):
    path: str
    mode: int = 0o600


class CopyFile(Operation[None], tag="copy"):
    source: str
    path: str


class ReadFile(Operation[None], tag="send"):
    path: str


class ReadPatch(Operation[str], tag="send_patch"):
    """Send an archive as a patch against the first of `bases` whose archive is beside it.

    Return that release, or "" if there is none.
    """

    path: str
    bases: Sequence[str]


class WritePatched(Operation[None], tag="receive_patch"):
    """Restore an archive from its patch against the installed release `base`."""

    path: str
    base: str


class Pack(Operation[None], tag="pack"):
    folder: str
    names: Sequence[str]


class Unpack(Operation[None], tag="unpack"):
    folder: str


# --- Builds, packages and keys


class OpenWorkplace(Operation[str], tag="workplace"):
    """Create the build directory and return its path."""

    person: str  # The name of the user's own subdirectory, or empty to use none.


class InitPlan(Operation[None], tag="init_plan"):
    """Generate a plan, or apply --image or --native to the existing one."""

    home: str
    source: str
    image: str = ""
    native: bool = False


class BuildPackage(Operation[str], tag="build_package"):
    """Build a plan and return the release, generating a signing key if the origin has none."""

    home: str
    source: str
    plan: str
    origin: str
    if_changed: bool
    token: str
    has_depot: bool = False
    image_values: dict[str, bytes] | None = None  # The variables and files that [image] names.
    received_image: tuple[str, str] | None = None  # The `cache` and `inputs` of HasImage.


class ProbeBuilder(Operation[BuilderFacts], tag="probe_builder"):
    pass


class HasImage(Operation[bool], tag="has_image"):
    """Return whether a layer cache holds the whole image whose inputs have the given hash."""

    home: str
    cache: str
    inputs: str


class OfferImage(Operation[list[str]], tag="offer_image"):
    """Return the layers that the cache lacks, and send the hashes of reusable data."""

    home: str
    cache: str
    image: bytes  # A ReceivedImage as JSON.


class WriteImage(Operation[None], tag="receive_image"):
    """Receive the missing layers, with one batch in each chunk, and drop the previous image."""

    home: str
    cache: str
    image: bytes
    layers: list[str]


class ListIncludedPackages(Operation[list[IncludedPackage]], tag="included_packages"):
    releases: list[str]
    with_conda: bool = False  # Whether to list an application's packages from conda-forge too.


class CheckPackages(Operation[list[PackageUpdate]], tag="check_packages"):
    """Find the outdated ones among included packages, and optionally rebuild them."""

    home: str
    origin: str
    packages: list[IncludedPackage]
    should_rebuild: bool
    has_depot: bool = False
    conda_lock: str = ""  # The text of the application's conda.lock.


class UploadPackages(Operation[None], tag="upload_packages"):
    home: str
    paths: list[str]
    url: str
    token: str


class TidyBuilds(Operation[None], tag="tidy"):
    """Delete the builds that are older than the release `ident`, except for the last few."""

    home: str
    ident: str


class ListArtifacts(Operation[list[Artifact]], tag="artifacts"):
    ident: str
    folder: str


class InstallFiles(Operation[None], tag="install_files"):
    paths: list[str]


class InstallRelease(Operation[None], tag="install_release"):
    ident: str
    url: str
    token: str


class DescribePackage(Operation[Package], tag="package"):
    ident: str


class MarkSent(Operation[None], tag="mark_sent"):
    names: Sequence[str]


class Prune(Operation[None], tag="prune"):
    origin: str
    holds: bool  # Whether this host keeps package archives for the other hosts.


class ListSigners(Operation[list[str]], tag="signers"):
    pass


class ImportKey(Operation[None], tag="import_key"):
    key: bytes


class ForgetKeys(Operation[None], tag="forget_keys"):
    keys: Sequence[str]


class GenerateRingKey(Operation[None], tag="generate_ring_key"):
    ring: str


class ExportRingKey(Operation[bytes], tag="export_ring_key"):
    ring: str


# --- Projects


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


class ListDataFiles(Operation[list[str]], tag="data_files"):
    service: str


class FindUnsavedData(Operation[list[UnsavedData]], tag="unsaved_data"):
    """Describe the data outside the volumes of the application's image, if there is any."""

    service: str


class PrepareImage(Operation[None], tag="prepare_image"):
    """Unpack the image of `release`, unless replacing `current` with it would lose data."""

    service: str
    current: str
    release: str


class ReadLogs(Operation[None], tag="logs"):
    """Send the lines of a log as chunks, in the format of `stead svc logs`."""

    service: str
    follow: bool = False
    lines: int | None = None
    since: str | None = None
    failed: bool = False
    process: str | None = None
    json: bool = False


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


class ListVersions(Operation[dict[str, int]], tag="documents"):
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


class ChooseAuthority(Operation[None], tag="choose_authority"):
    """Set a group's certificate authority. Its secret is generated on the host."""

    group: str
    authority: str
    trust: str  # Additional CA certificates to trust when connecting to the authority.
    readers: Sequence[str]
    renew: Sequence[str]  # The domain names that need a certificate from the new authority.


# --- Probes


class ProbeDomain(Operation[str], tag="answer"):
    domain: str
    secure: bool  # Whether to use HTTPS.


class ProbeSite(Operation[SiteResponse], tag="probe_site"):
    domain: str
    secure: bool  # Whether to use HTTPS.
    timeout_s: float


class ProbeCertificate(Operation[str], tag="served_fingerprint"):
    domain: str


class TryWebhook(Operation[None], tag="try_webhook"):
    address: str
    secret: str
    service: str
    by: str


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


class RunJob(Operation[None], tag="run_job"):
    name: str
    args: list[str]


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


class FindBackup(Operation[ChosenBackup], tag="find_backup"):
    """Choose a backup for an older client."""

    service: str
    place: str
    keys: Sequence[str]  # The encryption keys to try.
    snapshot: str
    lineage: Lineage = Lineage()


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


# --- Compatibility with old clients and old agents


class RunCommand(Operation[None], tag="stead"):
    words: Sequence[str]  # The arguments of `stead`.
    given: bytes = b""  # The command's standard input.
    cwd: str | None = None
    env: Mapping[str, str] | None = None


class FetchSnapshot(Operation[None], tag="fetch_snapshot"):
    pass
