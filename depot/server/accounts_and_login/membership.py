"""Operations on origin members and invitations in the catalog, the depot's database.

An origin has exactly one owner, whose role can change only through a transfer. Accepting an
invitation never lowers an existing role. Every change is recorded in the audit trail.

These functions do not check permissions (see access.py). The HTTP handlers are in member_routes.py
and invitation_routes.py.
"""

from __future__ import annotations

from typing import Final

from msgspec import Struct

from depot.channels import PERMANENT_CHANNELS
from depot.server.access import MINIMUM_ROLES, Role, Verb
from depot.server.database.catalog import DepotAccount, OriginRecord
from depot.server.database.schema import (
    ROLES_SUBQUERY,
    VALID_INVITATIONS_SUBQUERY,
    build_active_members_query,
)
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from steadlib.errors import ConflictError, NotFoundError

_INVITATIONS_QUERY: Final = f"""
SELECT i.*, a.name AS account FROM {VALID_INVITATIONS_SUBQUERY} i
JOIN accounts a ON a.id = i.account_id
"""  # noqa: S608  Only a constant is interpolated.


class Member(Struct, frozen=True):
    """An account's role in an origin.

    `group` names the OpenID Connect group that grants the role, and is empty if the account holds
    the role directly.
    """

    account: str
    role: Role
    disabled: bool = False
    group: str = ""


class Invitation(Struct, frozen=True, kw_only=True):
    """An invitation to join an origin with the given role.

    `ignored` is true if the account has declined. A declined invitation can still be accepted.
    """

    id: int
    origin: str
    account_id: int
    account: str
    owner_id: int  # The account that sent the invitation.
    role: Role
    ignored: bool
    created_us: int
    updated_us: int


def get_account(reader: SqliteReader, name: str) -> DepotAccount:
    row = reader.fetch_one("SELECT * FROM accounts WHERE name = ?", name)
    if row is None:
        advice = (
            "ask the user to sign in first, or create the account on the depot's host: "
            "stead depot password NAME"
        )
        raise NotFoundError(f"account {name}", "does not exist in this depot", next=advice)
    return DepotAccount(**row)


def members(reader: SqliteReader, origin: str) -> list[Member]:
    """List an origin's members by name, each with its highest direct or group role."""
    members_by_name: dict[str, Member] = {}
    for member in _list_roles(reader, origin):
        highest = members_by_name.get(member.account)
        if highest is None or member.role.is_at_least(highest.role):
            members_by_name[member.account] = member
    return list(members_by_name.values())


def _list_roles(reader: SqliteReader, origin: str) -> list[Member]:
    """List every role held in an origin, sorted by account name.

    An account's roles from groups come before its direct role.
    """
    # The column `team` holds the group's name, and is empty for a direct role.
    query = f"""
        SELECT a.name, m.role, m.team, d.disabled_us
        FROM {ROLES_SUBQUERY} m
        JOIN accounts a ON a.id = m.account_id
        LEFT JOIN disabled_accounts d ON d.account_id = a.id
        WHERE m.origin = ?
        ORDER BY a.name, m.team DESC
    """  # noqa: S608
    return [
        Member(
            row["name"],
            Role(row["role"]),
            disabled=row["disabled_us"] is not None,
            group=row["team"],
        )
        for row in reader.fetch_all(query, origin)
    ]


def set_role(writer: SqliteWriter, origin: str, account: DepotAccount, role: Role) -> None:
    """Change a member's role.

    Raise NotFoundError if the account is not a member, and ConflictError if one of its groups
    grants a higher role.
    """
    previous_role = writer.reader.get_role(account.id, origin)
    if previous_role is None:
        raise NotFoundError(
            f"account {account.name}",
            f"is not a member of origin {origin}",
            next=f"stead origin invite {origin} {account.name}",
        )
    assert Role.OWNER not in (previous_role, role), "the owner changes by a transfer"
    for member in _list_roles(writer.reader, origin):
        if member.account == account.name and member.group and not role.is_at_least(member.role):
            advice = (
                "remove the user from the group at the OpenID provider, or run: "
                f"stead origin remove {origin} {account.name}"
            )
            raise ConflictError(
                f"account {account.name}",
                f"has the role {member.role} in origin {origin} through group {member.group}",
                next=advice,
            )
    if previous_role is not role:
        _set_direct_role(writer, origin, account, role)
        writer.record_audit(
            "member.role", origin, account=account.name, role=str(role), before=str(previous_role)
        )
        purge_void_approvals_and_invitations(writer, origin)


def _set_direct_role(writer: SqliteWriter, origin: str, account: DepotAccount, role: Role) -> None:
    """Set the account's direct role, replacing any existing one."""
    upsert = (
        "INSERT INTO members VALUES (?, ?, ?) "
        "ON CONFLICT (origin, account_id) DO UPDATE SET role = excluded.role"
    )
    writer.execute(upsert, origin, account.id, str(role))


def remove_member(writer: SqliteWriter, origin: str, account: DepotAccount) -> None:
    """Remove an account from an origin, or do nothing if it is not a member.

    The removal is recorded in `group_exceptions`, so that the account does not regain access
    through an OpenID Connect group. This also covers a group that the provider first reports at the
    account's next sign-in.
    """
    if writer.reader.get_role(account.id, origin) is not None:
        writer.execute(
            "DELETE FROM members WHERE origin = ? AND account_id = ?", origin, account.id
        )
        writer.execute(
            "INSERT INTO group_exceptions VALUES (?, ?) ON CONFLICT DO NOTHING", origin, account.id
        )
        writer.record_audit("member.remove", origin, account=account.name)
        purge_void_approvals_and_invitations(writer, origin)


def purge_void_approvals_and_invitations(writer: SqliteWriter, origin: str) -> None:
    """Delete the approvals and invitations of accounts that may no longer issue them.

    This prevents them from becoming valid again if the account regains its role.
    """
    members_query = build_active_members_query(MINIMUM_ROLES[Verb.PROMOTE])
    # The following statements interpolate only constant SQL, never user input.
    promoters_query = (
        f"SELECT a.name FROM accounts a JOIN {members_query} m ON m.account_id = a.id "  # noqa: S608
        "WHERE m.origin = ?"
    )
    writer.execute(
        f"DELETE FROM channel_approvals WHERE origin = ? AND account NOT IN ({promoters_query})",  # noqa: S608
        origin,
        origin,
    )
    writer.execute(
        "DELETE FROM invitations "  # noqa: S608
        f"WHERE origin = ? AND id NOT IN (SELECT i.id FROM {VALID_INVITATIONS_SUBQUERY} i)",
        origin,
    )


def transfer(writer: SqliteWriter, origin: str, account: DepotAccount) -> None:
    """Make an account the origin's owner, and demote the previous owner to maintainer.

    Raise DeniedError if the account is disabled.
    """
    writer.check_enabled(account)
    writer.execute(
        "UPDATE members SET role = ? WHERE origin = ? AND role = ?",
        str(Role.MAINTAINER),
        origin,
        str(Role.OWNER),
    )
    _set_direct_role(writer, origin, account, Role.OWNER)
    writer.execute("UPDATE origins SET owner_id = ? WHERE name = ?", account.id, origin)
    writer.record_audit("origin.transfer", origin, account=account.name)
    purge_void_approvals_and_invitations(writer, origin)


# Invitations.


def list_origin_invitations(reader: SqliteReader, origin: str) -> list[Invitation]:
    """List an origin's unaccepted invitations, including ignored ones."""
    return _query_invitations(reader, "i.origin = ?", origin)


def list_account_invitations(reader: SqliteReader, account_id: int) -> list[Invitation]:
    """List an account's invitations, excluding ignored ones."""
    return _query_invitations(reader, "i.account_id = ? AND i.ignored = 0", account_id)


def get_invitation(reader: SqliteReader, origin: str, invitation_id: int) -> Invitation:
    if matches := _query_invitations(reader, "i.id = ? AND i.origin = ?", invitation_id, origin):
        return matches[0]
    raise NotFoundError(
        f"invitation {invitation_id} to origin {origin}",
        "does not exist",
        next=f"stead origin invitations {origin}",
    )


def _query_invitations(
    reader: SqliteReader, condition: str, *params: int | str
) -> list[Invitation]:
    rows = reader.fetch_all(f"{_INVITATIONS_QUERY} WHERE {condition} ORDER BY i.id", *params)
    return [
        Invitation(**{**dict(row), "role": Role(row["role"]), "ignored": bool(row["ignored"])})
        for row in rows
    ]


def invite(
    writer: SqliteWriter, origin: str, account: DepotAccount, role: Role, inviter_id: int
) -> Invitation:
    """Invite an account, or raise ConflictError if it is already a member or invited."""
    assert role is not Role.OWNER, "the owner changes by a transfer"
    writer.check_enabled(account)
    current_role = writer.reader.get_role(account.id, origin)
    if current_role is not None:
        advice = f"stead origin role {origin} {account.name} {role}"
        raise ConflictError(
            f"account {account.name}",
            f"already has the role {current_role} in origin {origin}",
            next=advice,
        )
    if any(
        pending.account_id == account.id
        for pending in list_origin_invitations(writer.reader, origin)
    ):
        raise ConflictError(
            f"account {account.name}",
            f"is already invited to origin {origin}",
            next=f"stead origin invitations {origin}",
        )
    # Remove any stale invitation whose sender has lost the right to invite.
    writer.execute(
        "DELETE FROM invitations WHERE origin = ? AND account_id = ?", origin, account.id
    )
    insert = (
        "INSERT INTO invitations "
        "(origin, account_id, owner_id, role, ignored, created_us, updated_us) "
        "VALUES (?, ?, ?, ?, 0, ?, ?)"
    )
    writer.execute(insert, origin, account.id, inviter_id, str(role), writer.at_us, writer.at_us)
    writer.record_audit("member.invite", origin, account=account.name, role=str(role))
    (created,) = (
        pending
        for pending in list_origin_invitations(writer.reader, origin)
        if pending.account_id == account.id
    )
    return created


def accept(writer: SqliteWriter, invitation: Invitation) -> None:
    insert = "INSERT INTO members VALUES (?, ?, ?) ON CONFLICT DO NOTHING"
    if writer.execute(
        insert, invitation.origin, invitation.account_id, str(invitation.role)
    ).rowcount:
        writer.execute(
            "DELETE FROM group_exceptions WHERE origin = ? AND account_id = ?",
            invitation.origin,
            invitation.account_id,
        )
        writer.record_audit(
            "member.add", invitation.origin, account=invitation.account, role=str(invitation.role)
        )
    writer.execute("DELETE FROM invitations WHERE id = ?", invitation.id)


def ignore(writer: SqliteWriter, invitation: Invitation) -> None:
    writer.execute(
        "UPDATE invitations SET ignored = 1, updated_us = ? WHERE id = ?",
        writer.at_us,
        invitation.id,
    )
    writer.record_audit("member.ignore", invitation.origin, account=invitation.account)


def rescind(writer: SqliteWriter, invitation: Invitation) -> None:
    writer.execute("DELETE FROM invitations WHERE id = ?", invitation.id)
    writer.record_audit("member.rescind", invitation.origin, account=invitation.account)


# Origin settings and deletion.


def set_visibility(writer: SqliteWriter, origin: str, visibility: str) -> OriginRecord:
    """Set the visibility of the origin's future packages."""
    writer.execute(
        "UPDATE origins SET visibility = ?, updated_us = ? WHERE name = ?",
        visibility,
        writer.at_us,
        origin,
    )
    writer.record_audit("origin.visibility", origin, visibility=visibility)
    changed = writer.reader.get_origin(origin)
    assert changed is not None, origin
    return changed


# The conditions for deleting an origin, in the order in which they are reported. Each entry has a
# label, a table, the number of rows that may remain, and an explanation.
DELETION_CONDITIONS: Final = (
    ("members", "members", 1, "Only one is allowed."),
    ("secrets", "origin_secrets", 0, "Must be zero."),
    ("integrations", "integrations", 0, "Must be zero."),
    (
        "channels",
        "channels",
        len(PERMANENT_CHANNELS),
        f"Only {len(PERMANENT_CHANNELS)} are allowed [{', '.join(PERMANENT_CHANNELS)}].",
    ),
    ("packages", "packages", 0, "Must be zero."),
    ("package settings", "package_settings", 0, "Must be zero."),
)


def delete_origin(writer: SqliteWriter, origin: str) -> None:
    """Delete an empty origin.

    Raise ConflictError if it still has anything listed in DELETION_CONDITIONS, such as packages,
    secrets, other members or custom channels.
    """
    for label, table, max_rows, explanation in DELETION_CONDITIONS:
        # The table name comes from DELETION_CONDITIONS, never from user input.
        row = writer.reader.fetch_one(
            f"SELECT count(*) AS number FROM {table} WHERE origin = ?",  # noqa: S608
            origin,
        )
        if row is not None and row["number"] > max_rows:
            text = f"There are {row['number']} {label} remaining in origin {origin}. {explanation}"
            raise ConflictError(
                f"origin {origin}", f"still has {row['number']} {label}: {explanation}", text=text
            )
    writer.remove_origin_rows(origin)
    writer.execute("DELETE FROM origins WHERE name = ?", origin)
    writer.record_audit("origin.delete", origin)
