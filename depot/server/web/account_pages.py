"""Queries and template data for the account, member and audit history pages."""

from __future__ import annotations

import json
from typing import Final
from urllib.parse import quote

from msgspec import Struct

from depot.server.access import Role
from depot.server.database.sqlite_reader import SqliteReader

HISTORY_PAGE_SIZE: Final = 50  # The number of entries per page.
# The length of the suffix that follows the origin in a key name.
REVISION_SUFFIX_LENGTH: Final = len("-20260131120000")

# Human-readable phrases for audit actions. Other actions are shown by their raw name.
ACTION_PHRASES: Final = {
    "origin.create": "created the origin",
    "origin.transfer": "transferred the origin to",
    "origin.visibility": "changed the visibility of future packages",
    "key.add": "added the signing key",
    "package.publish": "published",
    "package.promote": "promoted",
    "package.demote": "demoted",
    "package.approve": "approved",
    "package.refuse": "refused",
    "package.evidence": "added attestations to",
    "package.yank": "yanked",
    "package.unyank": "unyanked",
    "package.deprecate": "deprecated",
    "package.undeprecate": "removed the deprecation of",
    "package.delete": "deleted",
    "package.repair": "repaired the file of",
    "package.visibility": "changed the visibility of",
    "settings.create": "reserved the package name",
    "settings.change": "changed the visibility of",
    "settings.delete": "removed the package name",
    "channel.create": "created the channel",
    "channel.delete": "deleted the channel",
    "channel.sign": "signed the channel",
    "channel.promote": "promoted all packages in",
    "channel.demote": "demoted all packages in",
    "channel.revert": "reverted the channel",
    "channel.rules": "changed the rules of the channel",
    "member.invite": "invited",
    "member.ignore": "declined the invitation",
    "member.rescind": "withdrew the invitation of",
    "member.add": "accepted the invitation",
    "member.role": "changed the role of",
    "member.remove": "removed",
    "group.role": "granted a role to the group",
    "group.remove": "removed the group",
    "group.join": "added",
    "group.leave": "removed",
}


class HistoryEntry(Struct, frozen=True):
    """An audit entry, split into the parts of a sentence.

    Attributes:
        account: The subject, such as `alice`.
        verb: The verb, such as `promoted`.
        object_name: The object, such as the ident of a release.
        suffix: The rest of the sentence, such as `to stable`.
        action: The raw audit action, such as `package.promote`.
    """

    at_us: int
    account: str
    verb: str
    object_name: str
    suffix: str
    action: str

    @property
    def path(self) -> str:
        """The path of the release's page under `/pkgs/`, or an empty string if it has none."""
        is_full_ident = self.object_name.count("/") == 3
        if is_full_ident and self.action != "package.delete":
            return quote(self.object_name)
        return ""


def list_history(reader: SqliteReader, origin: str, start: int) -> list[HistoryEntry]:
    """Return one page of an origin's audit entries, newest first.

    This covers the origin and its packages, channels, keys and members. Entries of a deleted origin
    with the same name are excluded.
    """
    entries = _query_entries(
        reader, origin, condition="", params=(), count=HISTORY_PAGE_SIZE, start=start
    )
    return list(entries.values())


def list_entries_before(
    reader: SqliteReader,
    origin: str,
    before: int | None,
    count: int,
    *,
    since_us: int = 0,
    until_us: int | None = None,
) -> dict[int, HistoryEntry]:
    """Return an origin's audit entries in a time range, keyed by sequence number.

    If `before` is given, return only entries with a lower sequence number.
    """
    unbounded = 2**63 - 1
    bounds = (
        since_us,
        unbounded if until_us is None else until_us,
        unbounded if before is None else before,
    )
    condition = "AND at_us >= ? AND at_us < ? AND seq < ?"
    return _query_entries(reader, origin, condition, bounds, count, start=0)


def _query_entries(
    reader: SqliteReader,
    origin: str,
    condition: str,
    params: tuple[int, ...],
    count: int,
    start: int,
) -> dict[int, HistoryEntry]:
    """Return an origin's entries that meet an extra SQL `condition`, keyed by sequence number."""
    # The subject is the origin itself, starts with `ORIGIN/`, or is a key named `ORIGIN-REVISION`.
    # Prefixes are matched as ranges: in ASCII, `0` follows `/`, and `.` follows `-`.
    package_or_channel_range = (f"{origin}/", f"{origin}0")
    key_range = (f"{origin}-", f"{origin}.")
    key_name_length = len(origin) + REVISION_SUFFIX_LENGTH
    rows = reader.fetch_all(
        f"""
        SELECT seq, at_us, account, action, subject, detail FROM audit
        WHERE at_us >= (SELECT created_us FROM origins WHERE name = ?)
        AND (
            subject = ?
            OR (subject > ? AND subject < ?)
            OR (action = 'key.add' AND subject > ? AND subject < ? AND length(subject) = ?)
        ) {condition}
        ORDER BY seq DESC LIMIT ? OFFSET ?
        """,  # noqa: S608
        origin,
        origin,
        *package_or_channel_range,
        *key_range,
        key_name_length,
        *params,
        count,
        start,
    )
    return {
        row["seq"]: describe_entry(
            row["at_us"], row["account"], row["action"], row["subject"], json.loads(row["detail"])
        )
        for row in rows
    }


def describe_entry(
    at_us: int, account: str, action: str, subject: str, detail: dict[str, object]
) -> HistoryEntry:
    """Convert an audit entry to the parts of a human-readable sentence."""
    if action.startswith(("member.", "group.", "origin.transfer")):
        object_name = str(detail.get("account") or detail.get("group"))
    else:
        object_name = subject
    tests_suffix = " and passing tests" if detail.get("tested") else ""
    suffixes = {
        "package.promote": f"to {detail.get('channel')}",
        "package.demote": f"from {detail.get('channel')}",
        "package.approve": f"for {detail.get('channel')}",
        "package.refuse": f"for {detail.get('channel')}",
        "package.yank": f"({detail.get('reason')})",
        "package.visibility": f"to {detail.get('visibility')}",
        "settings.change": f"to {detail.get('visibility')}",
        "channel.rules": f"to {detail.get('approvals')} approvals{tests_suffix}",
        "channel.promote": f"to {detail.get('channel')}",
        "channel.demote": f"from {detail.get('channel')}",
        "member.add": f"as {detail.get('role')}",
        "member.role": f"from {detail.get('before')} to {detail.get('role')}",
        "member.invite": f"as {detail.get('role')}",
        "group.role": f"as {detail.get('role')}",
        "group.join": f"through the group {detail.get('group')}",
        "group.leave": f"from the group {detail.get('group')}",
        "origin.visibility": f"to {detail.get('visibility')}",
    }
    verb = ACTION_PHRASES.get(action, action)
    if action == "member.add" and object_name != account:
        verb = "added"  # The member was added directly, without an invitation.
    return HistoryEntry(
        at_us=at_us,
        account=account,
        verb=verb,
        object_name="" if object_name == account else object_name,
        suffix=suffixes.get(action, ""),
        action=action,
    )


def has_role(role: Role | None, minimum: Role) -> bool:
    return role is not None and role.is_at_least(minimum)
