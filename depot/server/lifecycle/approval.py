"""Channel rules that require several approvals or passing tests before a promotion.

A promotion request counts as an approval. The release enters the channel as soon as enough accounts
have promoted it, and until then each account is told what is still required. An approval is valid
only while its account has permission to promote (see access.py), and is cleared when the release
enters or leaves the channel. The test requirement is met if the release has signed test results and
none of them failed.

A single account can remove a release from a channel. Restoring it, for example by reverting or
unyanking, requires the full number of approvals again.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Mapping
from typing import Final, NamedTuple

from aiohttp import web
from msgspec import Struct

from depot import routes
from depot.channels import BASE, STABLE
from depot.messages import PendingApproval
from depot.server import evidence
from depot.server.access import MINIMUM_ROLES, Scope, Verb
from depot.server.database.catalog import Channel, Package
from depot.server.database.schema import build_active_members_query
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.database.trust_records import load_origin_keys
from depot.server.evidence import AttestationFiles
from depot.server.request import RequestContext
from depot.server.responses import json_response
from hart.evidence import bundle
from hart.evidence.envelope import Kind, Trust
from hart.ident import Ident
from steadlib.errors import ConflictError, ErrorCode, TrustError, UsageError

APPROVALS_MAX = 10


class ChannelRules(Struct, frozen=True):
    """The requirements for promoting a release to a channel. The defaults impose none."""

    required_approvals: int = 1  # The number of accounts that must promote the release.
    requires_tests: bool = False  # Whether the release must have passing tests.


class UnmetRequirements(Struct, frozen=True, kw_only=True):
    """The requirements that still keep a release out of a channel.

    `approvers` lists the accounts that have approved the release. `has_new_approval` is true if the
    current request added an approval. `str()` gives the description from `describe_unmet_rules`.
    """

    rules: ChannelRules
    approvers: tuple[str, ...]
    are_tests_met: bool
    has_new_approval: bool = False

    @property
    def error_code(self) -> ErrorCode:
        if len(self.approvers) >= self.rules.required_approvals:
            return ErrorCode.NEEDS_TESTS
        return (
            ErrorCode.NEEDS_APPROVALS if self.are_tests_met else ErrorCode.NEEDS_APPROVALS_AND_TESTS
        )

    def __str__(self) -> str:
        return describe_unmet_rules(self.rules, self.approvers, tested=self.are_tests_met)


def describe_unmet_rules(rules: ChannelRules, approvers: Collection[str], *, tested: bool) -> str:
    """Describe the unmet channel rules, or return an empty string if all are met.

    The text completes a sentence about the release, as in "has 1 of 2 approvals". `approvers` holds
    the names of the approving accounts, and `tested` is true if the release has passing tests.
    """
    reasons = []
    if len(approvers) < rules.required_approvals:
        reasons.append(
            f"has {len(approvers)} of {rules.required_approvals} approvals "
            f"({', '.join(sorted(approvers))}): another account must also promote it"
        )
    if rules.requires_tests and not tested:
        reasons.append("has no passing tests in its attestations")
    return "; ".join(reasons)


# Catalog operations.


def get_rules(reader: SqliteReader, origin: str, channel: str) -> ChannelRules:
    row = reader.fetch_one(
        "SELECT approvals, tested FROM channel_rules WHERE origin = ? AND channel = ?",
        origin,
        channel,
    )
    return ChannelRules(row["approvals"], bool(row["tested"])) if row else ChannelRules()


def set_rules(writer: SqliteWriter, origin: str, channel: str, rules: ChannelRules) -> None:
    writer.require_channel(
        origin, channel
    )  # This raises NotFoundError if the channel does not exist.
    writer.execute("DELETE FROM channel_rules WHERE origin = ? AND channel = ?", origin, channel)
    if rules != ChannelRules():
        writer.execute(
            "INSERT INTO channel_rules VALUES (?, ?, ?, ?)",
            origin,
            channel,
            rules.required_approvals,
            int(rules.requires_tests),
        )
    writer.record_audit(
        "channel.rules",
        f"{origin}/{channel}",
        approvals=rules.required_approvals,
        tested=rules.requires_tests,
    )


def add_channel(writer: SqliteWriter, origin: str, name: str, owner_id: int) -> Channel:
    """Create a channel.

    While an origin has no channel named `base`, the depot serves requests for `base` from `stable`.
    A new `base` channel therefore inherits the rules of `stable`, so that creating it does not
    remove the protection for hosts that follow it.
    """
    channel = writer.add_channel(origin, name, owner_id)
    if name == BASE and (rules := get_rules(writer.reader, origin, STABLE)) != ChannelRules():
        set_rules(writer, origin, name, rules)
    return channel


_APPROVALS_QUERY: Final = f"""
SELECT a.channel, a.ident, a.target, a.account
FROM channel_approvals a
JOIN accounts c ON c.name = a.account
JOIN {build_active_members_query(MINIMUM_ROLES[Verb.PROMOTE])} m
    ON m.origin = a.origin AND m.account_id = c.id
WHERE a.origin = ?
"""  # noqa: S608


class PendingRelease(NamedTuple):
    """A release that is awaiting approval for a channel."""

    channel: str
    ident: str
    target: str


def get_approvers(
    reader: SqliteReader, origin: str, release: PendingRelease | None = None
) -> dict[PendingRelease, tuple[str, ...]]:
    """Map each pending release of an origin to its valid approvers, oldest first.

    If `release` is given, return only the entry for that release.
    """
    query = _APPROVALS_QUERY
    params = [origin]
    if release:
        query += " AND a.channel = ? AND a.ident = ? AND a.target = ?"
        params.extend(release)
    approvers = dict[PendingRelease, tuple[str, ...]]()
    for row in reader.fetch_all(f"{query} ORDER BY a.at_us, a.account", *params):
        key = PendingRelease(row["channel"], row["ident"], row["target"])
        approvers[key] = (*approvers.get(key, ()), row["account"])
    return approvers


def approve(
    writer: SqliteWriter,
    channel: Channel,
    packages: Collection[Package],
    is_tested: Callable[[Package], bool],
    *,
    yanked: bool = False,
) -> dict[Ident, UnmetRequirements]:
    """Record the writer's approval, and return the unmet requirements of each release.

    Releases that are already in the channel are skipped unless `yanked` is true, which means that
    the approval is for unyanking them.
    """
    rules = get_rules(writer.reader, channel.origin, channel.name)
    if rules == ChannelRules():
        return {}
    unmet = dict[Ident, UnmetRequirements]()
    for package in packages:
        if channel.name in package.channels and not yanked:
            continue
        key = PendingRelease(channel.name, str(package.ident), package.artifact.target)
        insert = "INSERT INTO channel_approvals VALUES (?, ?, ?, ?, ?, ?) ON CONFLICT DO NOTHING"
        is_new = bool(
            writer.execute(insert, channel.origin, *key, writer.account_name, writer.at_us).rowcount
        )
        approved = get_approvers(writer.reader, channel.origin, key).get(key, ())
        requirements = UnmetRequirements(
            rules=rules,
            approvers=approved,
            are_tests_met=not rules.requires_tests or is_tested(package),
            has_new_approval=is_new,
        )
        if str(requirements):  # The description is empty if all rules are met.
            unmet[package.ident] = requirements
            if is_new:
                writer.record_audit(
                    "package.approve",
                    str(package.ident),
                    target=package.artifact.target,
                    channel=channel.name,
                )
    return unmet


def discard_approvals(writer: SqliteWriter, channel: Channel, package: Package) -> bool:
    """Discard all approvals of a release, including the caller's own.

    Return False if there were none.
    """
    ident, target = str(package.ident), package.artifact.target
    removed_count = writer.remove_rows(
        ("channel_approvals",),
        origin=channel.origin,
        channel=channel.name,
        ident=ident,
        target=target,
    )
    if removed_count:
        writer.record_audit("package.refuse", ident, target=target, channel=channel.name)
    return bool(removed_count)


def has_passing_tests(files: AttestationFiles, reader: SqliteReader, package: Package) -> bool:
    """Return whether the package has signed test results that all passed.

    This call blocks.
    """
    keys = load_origin_keys(reader, package.ident.origin)
    return read_signed_results(files, keys, package) == {"PASSED"}


def read_signed_results(files: AttestationFiles, keys: Trust, package: Package) -> set[str]:
    """Return the outcomes of the package's signed test attestations. This call blocks."""
    checksums = evidence.get_checksums(package)
    if (data := files.read(checksums)) is None:
        return set()
    digests = [(bundle.BLAKE2B, checksum) for checksum in checksums]
    try:
        attestations = bundle.verify(data, package.ident, digests, keys, thing=str(package.ident))
    except TrustError:
        return set()
    return {
        str(statement.predicate.get("result", "")).upper()
        for statement in attestations.of(Kind.TESTS)
    }


# HTTP handlers.

type ApproveFunction = Callable[
    [SqliteWriter, Channel, Collection[Package]], Mapping[Ident, UnmetRequirements]
]


def make_approver(context: RequestContext, *, yanked: bool = False) -> ApproveFunction:
    """Return an `approve` function that reads test results from this depot."""
    files = context.request.app[evidence.ATTESTATION_FILES]

    def approve_packages(
        writer: SqliteWriter, channel: Channel, packages: Collection[Package]
    ) -> dict[Ident, UnmetRequirements]:
        return approve(
            writer,
            channel,
            packages,
            lambda package: has_passing_tests(files, writer.reader, package),
            yanked=yanked,
        )

    return approve_packages


def raise_if_unapproved(status_phrase: str, unmet: Mapping[Ident, UnmetRequirements]) -> None:
    """Raise ConflictError if any release has unmet requirements.

    Call this after the transaction has committed, so that the approval itself is kept. The error's
    data includes `approval` if this request added an approval and only other accounts' approvals
    are missing. `status_phrase` is a phrase for the message, such as "is not in channel stable
    yet".
    """
    if not unmet:
        return
    ident, first_unmet = next(iter(unmet.items()))
    others = f"; {len(unmet) - 1} more cannot be promoted yet" if len(unmet) > 1 else ""
    has_new_approval = any(requirements.has_new_approval for requirements in unmet.values())
    are_tests_met = all(requirements.are_tests_met for requirements in unmet.values())
    error = ConflictError(
        f"{ident} {status_phrase}", f"it {first_unmet}{others}", error_code=first_unmet.error_code
    )
    if has_new_approval and are_tests_met:
        error.data["approval"] = {
            "approved": len(first_unmet.approvers),
            "needed": first_unmet.rules.required_approvals,
        }
    raise error


async def list_pending_approvals(context: RequestContext) -> web.Response:
    """List the releases awaiting promotion, with their approvers and unmet requirements.

    Only members of the origin may see this list.
    """
    origin = context.path_parameter("origin")
    channel = context.request.query.get("channel")
    start = max(context.range_offset(), 0)
    await context.authorize(Scope(Verb.READ, origin))
    files = context.request.app[evidence.ATTESTATION_FILES]

    def read_page(reader: SqliteReader) -> tuple[list[PendingApproval], int]:
        pending = [
            (release, approved)
            for release, approved in get_approvers(reader, origin).items()
            if channel is None or release.channel == channel
        ]
        rows = [
            _describe_pending_release(reader, files, origin, release, approved)
            for release, approved in pending[start : start + routes.PAGE]
        ]
        return rows, len(pending)

    rows, total = await context.read(read_page)
    body = routes.page(rows, start=start, total=total)
    return json_response(
        body, status=routes.page_status(body), headers={"Cache-Control": routes.NO_CACHE}
    )


def _describe_pending_release(
    reader: SqliteReader,
    files: AttestationFiles,
    origin: str,
    release: PendingRelease,
    approvers: tuple[str, ...],
) -> PendingApproval:
    rules = get_rules(reader, origin, release.channel)
    package = reader.get_package(Ident.parse(release.ident), release.target)
    tests_met = not rules.requires_tests or (
        package is not None and has_passing_tests(files, reader, package)
    )
    unmet = UnmetRequirements(rules=rules, approvers=approvers, are_tests_met=tests_met)
    return PendingApproval(
        package=release.ident,
        target=release.target,
        channel=release.channel,
        # A release that is already in the channel can only be waiting to be unyanked.
        yanked=package is not None and release.channel in package.channels,
        approved_by=list(approvers),
        approvals=rules.required_approvals,
        missing=str(unmet) or None,
    )


async def show_rules(context: RequestContext) -> web.Response:
    """Return a channel's approval and test requirements for promotions."""
    origin, channel = context.path_parameter("origin"), context.path_parameter("channel")
    return _build_rules_response(
        await context.read(lambda reader: get_rules(reader, origin, channel))
    )


async def update_rules(context: RequestContext) -> web.Response:
    """Set a channel's approval and test requirements for promotions."""
    origin, channel = context.path_parameter("origin"), context.path_parameter("channel")
    token = await context.authorize(Scope(Verb.ADMIN, origin))
    body = await context.json()
    approvals = body.get("approvals", 1)
    tested = body.get("tested", False)
    if (
        type(approvals) is not int
        or not 1 <= approvals <= APPROVALS_MAX
        or type(tested) is not bool
    ):
        raise UsageError(
            "channel rules",
            f"`approvals` must be a number from 1 to {APPROVALS_MAX}, and `tested` must be true "
            "or false",
        )
    rules = ChannelRules(approvals, tested)
    await context.write(lambda writer: set_rules(writer, origin, channel, rules), token)
    return _build_rules_response(rules)


def _build_rules_response(rules: ChannelRules) -> web.Response:
    return json_response({"approvals": rules.required_approvals, "tested": rules.requires_tests})
