"""The response types that Stead adds to Habitat's Builder API.

The server and the client share these types. Times are in UTC, in the format of `routes.timestamp`.
Habitat's own responses are built in server/responses.py and parsed in client/responses.py.
"""

from msgspec import UNSET, Struct, UnsetType


class ChannelHistoryEntry(Struct, kw_only=True):
    number: int  # The entry's sequence number, to which the channel can be reverted.
    created_at: str
    account: str
    added: list[str]
    removed: list[str]


class RevertResult(Struct, kw_only=True):
    added: list[str] = []
    removed: list[str] = []
    deleted: list[str] = []  # These releases no longer exist, so they cannot be restored.
    waiting: list[str] = []  # These releases need another approval.
    left_out: list[str] = []  # The unchanged targets of these releases, as "IDENT for TARGET".


class PendingApproval(Struct, kw_only=True):
    """A promotion that waits for approvals or tests. `missing` describes what it still needs."""

    package: str
    target: str
    channel: str
    yanked: bool  # Whether the request is to unyank a release that is already in the channel.
    approved_by: list[str]
    approvals: int  # The number of approvals that the channel requires.
    missing: str | None


class PrunedRelease(Struct, kw_only=True):
    package: str
    target: str
    size: int


class PruneResult(Struct, kw_only=True):
    """The releases selected for pruning, with their total `size` in bytes.

    `deleted` is false after a dry run.
    """

    deleted: bool
    releases: list[PrunedRelease]
    size: int


class ReleaseUsage(Struct, kw_only=True):
    """The hosts of one ring that run a release."""

    package: str
    needs: list[str]  # The idents that match the query, among the release and its dependencies.
    ring: str
    # The Unix time at which each host started running the release, or 0 if unknown.
    hosts: dict[str, int]
    reported_at: str


class UsageList(Struct, kw_only=True):
    origins: list[str]  # The origins that were searched.
    reported: bool  # Whether any ring reports its running releases of these origins.
    releases: list[ReleaseUsage]


class ReportedHost(Struct):
    name: str = ""
    services: dict[str, str] = {}  # The release of each service group.
    reachable: bool = True
    complete: bool = True  # If false, the host may still have the services of earlier reports.


class HostedService(Struct, frozen=True, order=True):
    ring: str
    group: str  # This is empty if the stored report names only the release's hosts.
    host: str
    package: str
    reporting: bool  # If false, the release is only the last known one.


class Inventory(Struct, kw_only=True):
    """The services on all hosts, and what their releases contain."""

    origins: list[str]  # The origins that were searched.
    services: list[HostedService]
    unknown_hosts: list[str] = []  # The hosts that have never listed all their services.
    expired_hosts: list[str] = []  # The hosts whose last reports are too old to count.
    knows_name: bool = True  # Whether any version of the selected component occurs.
    dependencies: dict[str, list[str]] = {}  # Those of each release and dependency, at any depth.
    components: dict[str, list[str]] = {}  # The package URLs in each release and dependency.
    unchecked: list[str] = []  # The releases and dependencies without a valid SBOM.


class UsageReceipt(Struct):
    ignored: list[str] = []  # The origins of which the reporting account is not a member.


class PipelineChannel(Struct, kw_only=True):
    """A release's state in one channel. Habitat's Builder omits the optional fields."""

    channel: str
    promoted: bool
    # The time and account of the promotion or, while it is pending, of the latest approval.
    at: str | UnsetType | None = UNSET
    account: str | UnsetType | None = UNSET
    approved_by: list[str] | UnsetType = UNSET


class PipelineRelease(Struct, kw_only=True):
    package: str
    published_at: str | None = None
    account: str | None = None  # The account that published the release.
    targets: list[str] = []
    yanked: bool = False
    channels: list[PipelineChannel] = []
    tests: str | None = None  # The summary of the signed test results: none, passed or failed.


class Pipeline(Struct):
    """A package's newest releases, with how far each has been promoted."""

    releases: list[PipelineRelease]


class OriginMember(Struct, kw_only=True):
    account: str
    role: str
    disabled: bool = False
    group: str | None = None  # The OpenID group from which the role comes.


class GroupRole(Struct, kw_only=True):
    group: str
    role: str


class InvitedAccount(Struct, kw_only=True):
    account: str
    role: str
    ignored: bool  # Whether the account has declined the invitation.


class OriginMembers(Struct, kw_only=True):
    origin: str
    members: list[OriginMember]
    groups: list[GroupRole] = []
    invitations: list[InvitedAccount]
