"""The requests to a host's agent.

The handlers in `stead/agent/` implement and document them. These fields have the same meaning in
all requests:

- `ident` is a package identifier, and `origin` is the namespace of a package.
- `home` is the user's build directory, and `source` is the directory of the source code.
- `url` and `token` give access to a depot.
- `folder` is the path of a directory.

The field names and tags are part of the wire protocol, so some of them use older terms.
"""

from collections.abc import Mapping, Sequence

from stead.hosts.protocol import LOCK_PATH, Operation
from stead.hosts.replies import Artifact, BuilderFacts, HeldPackages, IncludedPackage, PackageUpdate


class Lock(Operation[None], tag="lock"):
    holder: str  # A description of the lock's owner, which is shown to commands that wait.
    path: str = LOCK_PATH


class Unlock(Operation[None], tag="unlock"):
    """Release the host's own mutex, if this agent holds it."""


class MarkRestart(Operation[None], tag="mark_restart"):
    pass


class StartSupervisor(Operation[bool], tag="start"):
    pass


class StopSupervisor(Operation[None], tag="stop"):
    pass


class ListKills(Operation[list[str]], tag="list_kills"):
    within_s: float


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


class OfferSigning(Operation[None], tag="offer_signing"):
    """Tell the agent that this client responds to a SignatureRequest."""


class Forward(Operation[object], tag="question"):
    """Pass a request to the supervisor unchanged, and relay its progress and its reply."""

    command: str
    fields: Mapping[str, object]
    starts_s: float = 0  # How long to wait for the supervisor to start.
    with_parts: bool = False  # Whether to send each part of a streamed reply as a chunk.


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
    sandbox: bool = True
    is_brief: bool = False
    refused_faults: tuple[str, ...] = ()
    provided_keys: tuple[str, ...] = ()
    service_group: str = ""
    held_packages: tuple[str, ...] = ()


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


class ListMissingSources(Operation[dict[str, str]], tag="list_missing_sources"):
    """Return the SHA-256 checksums that the source cache lacks, and the path for each file."""

    home: str
    checksums: Sequence[str]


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
    sandbox: bool = True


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


class GetHeldPackages(Operation[HeldPackages], tag="held_packages"):
    pass


class MarkSent(Operation[None], tag="mark_sent"):
    names: Sequence[str]


class Prune(Operation[None], tag="prune"):
    origin: str
    holds: bool  # Whether this host keeps package archives for the other hosts.
    kept: Sequence[str] = ()  # The releases that the ring's declarations have recorded.


class InstallFiles(Operation[None], tag="install_files"):
    paths: list[str]


class InstallRelease(Operation[None], tag="install_release"):
    ident: str
    url: str
    token: str


class ImportKey(Operation[None], tag="import_key"):
    key: bytes


class GenerateRingKey(Operation[None], tag="generate_ring_key"):
    ring: str


class ExportRingKey(Operation[bytes], tag="export_ring_key"):
    ring: str


class ReadLogs(Operation[None], tag="logs"):
    """Send the lines of a log as chunks, in the format of `stead svc logs`."""

    service: str
    follow: bool = False
    lines: int | None = None
    since: str | None = None
    failed: bool = False
    process: str | None = None
    json: bool = False


class TryWebhook(Operation[None], tag="try_webhook"):
    address: str
    secret: str
    service: str
    by: str


class ListVersions(Operation[dict[str, int]], tag="documents"):
    pass


class ChooseAuthority(Operation[None], tag="choose_authority"):
    """Set a group's certificate authority. Its secret is generated on the host."""

    group: str
    authority: str
    trust: str  # Additional CA certificates to trust when connecting to the authority.
    readers: Sequence[str]
    renew: Sequence[str]  # The domain names that need a certificate from the new authority.
    version: int = 0  # If set, the authority is only staged, and a fleet's hosts switch to it.
