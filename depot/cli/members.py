"""The `stead origin` commands that manage members, invitations and ownership.

An origin is a publisher's namespace in a depot. `members` shows who has which permissions in it.
Each modifying command makes a single change. The roles match those of Habitat's Builder.

A command's extra keyword arguments are the options that select the depot, `--url` and `--auth`.
"""

from __future__ import annotations

from typing import Any, Final

import click
from msgspec.structs import asdict

from depot.client import team
from depot.client.command_options import (
    apply_change,
    create_depot_client,
    depot_options,
    run_with_depot,
)
from hart.cli.keys import choose_origin
from steadlib.cli import declare
from steadlib.cli.console import show_rows
from steadlib.cli.options import json_option
from steadlib.errors import UsageError

ROLE_PERMISSIONS: Final = {
    "readonly_member": "see private packages and members",
    "member": "also publish",
    "maintainer": "also promote, change channels and invite",
    "administrator": "also change roles, keys and settings",
    "owner": "everything, also transfer and delete the origin",
}
_ROLES: Final = click.Choice([role for role in ROLE_PERMISSIONS if role != "owner"])
_origin_argument = click.argument("origin", metavar="ORIGIN")
_account_argument = click.argument("account", metavar="ACCOUNT")
_optional_account_argument = click.argument("account", required=False, metavar="[ACCOUNT]")


@declare.command("origin members", "Show the members of an origin and their permissions")
@click.argument("origin", required=False, metavar="[ORIGIN]")
@depot_options
@json_option
def members(origin: str | None, *, as_json: bool, **at: Any) -> None:
    """Show the members of ORIGIN (default: STEAD_ORIGIN) and their permissions."""
    origin_name = choose_origin(origin, example_command="stead origin members ORIGIN")
    rows = run_with_depot(
        create_depot_client(**at), lambda depot: team.list_members(depot, origin_name)
    )
    # The column "may" describes what the member is allowed to do.
    table = [asdict(row) | {"may": ROLE_PERMISSIONS.get(row.role, "")} for row in rows]
    columns: tuple[str, ...] = ("account", "role", "state", "may")
    if any(row.group for row in rows):
        columns += ("group",)
    show_rows(table, columns, as_json=as_json, empty_message=f"origin {origin_name} has no members")


@declare.command("origin invite", "Invite an account to an origin")
@_origin_argument
@_optional_account_argument
@click.option(
    "--group",
    metavar="NAME",
    help=(
        "Grant the role to a group of the depot's OpenID provider instead of an account. "
        "Its members get the role at their next sign-in."
    ),
)
@click.option(
    "--role", type=_ROLES, default="readonly_member", show_default=True, help="Role to grant."
)
@click.option(
    "--join",
    is_flag=True,
    help=(
        "Add the account immediately, without an invitation (for example, a CI account). "
        "Requires the administrator role."
    ),
)
@depot_options
@json_option
def invite(
    origin: str,
    account: str | None,
    role: str,
    *,
    join: bool,
    as_json: bool,
    group: str | None = None,
    **at: Any,
) -> None:
    """Invite ACCOUNT to ORIGIN.

    The invited user becomes a member by running `stead origin accept`.
    """
    group_name = _check_account_or_group(account, group, f"stead origin invite {origin}")
    if account is None:
        message = (
            f"group {group_name} now has the role {role} in {origin}; "
            "its members get the role at their next sign-in"
        )
        result = {"origin": origin, "group": group_name, "role": role}
        apply_change(
            lambda depot: team.set_group_role(depot, origin, group_name, role),
            message,
            result,
            at,
            as_json=as_json,
        )
        return
    message = (
        f"{account} now has the role {role} in {origin}"
        if join
        else f"invited {account} to {origin} as {role}; to accept: stead origin accept {origin}"
    )
    result = {
        "origin": origin,
        "account": account,
        "role": role,
        "state": "member" if join else "invited",
    }
    apply_change(
        lambda depot: team.invite(depot, origin, account, role, join=join),
        message,
        result,
        at,
        as_json=as_json,
    )


def _check_account_or_group(account: str | None, group: str | None, command: str) -> str:
    """Return the group name, or an empty string if an account was given instead.

    Raise UsageError unless exactly one of the two is given.
    """
    if (account is None) == (group is None):
        raise UsageError(
            "ACCOUNT",
            "is missing" if account is None else "cannot be combined with --group",
            next=f"{command} ACCOUNT, or --group NAME",
        )
    return group or ""


@declare.command("origin invitations", "Show pending invitations")
@click.argument("origin", required=False, metavar="[ORIGIN]")
@depot_options
@json_option
def invitations(origin: str | None, *, as_json: bool, **at: Any) -> None:
    """Show your pending invitations, or all pending invitations to ORIGIN."""
    rows = run_with_depot(
        create_depot_client(**at), lambda depot: team.list_invitations(depot, origin)
    )
    show_rows(
        [asdict(row) for row in rows],
        ("origin", "account", "role", "at"),
        as_json=as_json,
        empty_message="there are no pending invitations",
    )


@declare.command("origin accept", "Accept an invitation to an origin")
@_origin_argument
@depot_options
@json_option
def accept(origin: str, *, as_json: bool, **at: Any) -> None:
    """Accept your invitation to ORIGIN."""
    message = f"joined {origin}; to see your role: stead origin members {origin}"
    apply_change(
        lambda depot: team.respond_to_invitation(depot, origin, accept=True),
        message,
        {"origin": origin, "state": "member"},
        at,
        as_json=as_json,
    )


@declare.command("origin decline", "Decline an invitation to an origin")
@_origin_argument
@depot_options
@json_option
def decline(origin: str, *, as_json: bool, **at: Any) -> None:
    """Decline your invitation to ORIGIN."""
    result = {"origin": origin, "state": "declined"}
    apply_change(
        lambda depot: team.respond_to_invitation(depot, origin, accept=False),
        f"declined the invitation to {origin}",
        result,
        at,
        as_json=as_json,
    )


@declare.command("origin role", "Change the role of a member")
@_origin_argument
@_account_argument
@click.argument("new", metavar="ROLE", type=_ROLES)
@depot_options
@json_option
def role(origin: str, account: str, new: str, *, as_json: bool, **at: Any) -> None:
    """Change the ROLE of ACCOUNT in ORIGIN.

    \b
        readonly_member   see private packages and members
        member            also publish
        maintainer        also promote, change channels and invite
        administrator     also change roles, keys and settings
    """
    result = {"origin": origin, "account": account, "role": new}
    apply_change(
        lambda depot: team.set_role(depot, origin, account, new),
        f"{account} now has the role {new} in {origin}",
        result,
        at,
        as_json=as_json,
    )


@declare.command("origin remove", "Remove a member from an origin, or withdraw an invitation")
@_origin_argument
@_optional_account_argument
@click.option(
    "--group", metavar="NAME", help="Remove a group of the OpenID provider instead of an account."
)
@depot_options
@json_option
def remove(
    origin: str, account: str | None, *, as_json: bool, group: str | None = None, **at: Any
) -> None:
    """Remove ACCOUNT from ORIGIN, or withdraw its invitation.

    The account's tokens immediately lose their permissions in the origin.
    """
    group_name = _check_account_or_group(account, group, f"stead origin remove {origin}")
    if account is None:
        result = {"origin": origin, "group": group_name, "state": "removed"}
        apply_change(
            lambda depot: team.remove_group(depot, origin, group_name),
            f"removed group {group_name} from {origin}",
            result,
            at,
            as_json=as_json,
        )
        return
    result = {"origin": origin, "account": account, "state": "removed"}
    apply_change(
        lambda depot: team.remove_member(depot, origin, account),
        f"removed {account} from {origin}",
        result,
        at,
        as_json=as_json,
    )


@declare.command("origin transfer", "Transfer an origin to another owner")
@_origin_argument
@_account_argument
@depot_options
@json_option
def transfer(origin: str, account: str, *, as_json: bool, **at: Any) -> None:
    """Make the member ACCOUNT the owner of ORIGIN. You become a maintainer."""
    result = {"origin": origin, "owner": account}
    apply_change(
        lambda depot: team.transfer_origin(depot, origin, account),
        f"{account} now owns {origin}",
        result,
        at,
        as_json=as_json,
    )


@declare.command("origin leave", "Leave an origin")
@_origin_argument
@depot_options
@json_option
def leave(origin: str, *, as_json: bool, **at: Any) -> None:
    """Remove your own account from ORIGIN."""
    apply_change(
        lambda depot: team.leave_origin(depot, origin),
        f"left {origin}",
        {"origin": origin, "state": "left"},
        at,
        as_json=as_json,
    )


@declare.command("origin delete", "Delete an empty origin")
@_origin_argument
@depot_options
@json_option
def delete(origin: str, *, as_json: bool, **at: Any) -> None:
    """Delete ORIGIN.

    The origin must have no packages, no other members and only the default channels.
    """
    result = {"origin": origin, "state": "deleted"}
    apply_change(
        lambda depot: team.delete_origin(depot, origin),
        f"deleted origin {origin}",
        result,
        at,
        as_json=as_json,
    )
