"""Web pages for an origin's members, settings and audit log.

Only members can see these pages. The same permissions apply as in the API (see member_routes.py,
invitation_routes.py and approval.py).
"""

from __future__ import annotations

import csv
import io
from collections.abc import Iterable
from functools import partial
from typing import Final

from aiohttp import web

from depot import channels
from depot.server.access import Role, Scope, StoredToken, Verb, get_inviter_role
from depot.server.accounts_and_login import groups, membership
from depot.server.accounts_and_login.member_routes import change_group
from depot.server.accounts_and_login.origin_change import authorize_and_write
from depot.server.database.catalog import VISIBILITIES
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.lifecycle import approval
from depot.server.lifecycle.events import parse_day_us
from depot.server.request import RequestContext
from depot.server.web import account_pages, catalog_pages
from depot.server.web.account_pages import HistoryEntry, has_role, list_entries_before
from depot.server.web.notice import redirect_with_notice
from depot.server.web.pages import PageHandler, get_offset, get_user_role, render_page
from steadlib import limits
from steadlib.errors import DeniedError, NotFoundError, UsageError

# The number of channels whose rules can be edited on the page. Channels that already have rules are
# always included.
MAX_EDITABLE_CHANNELS: Final = 50
ASSIGNABLE_ROLES: Final = [role for role in Role if role is not Role.OWNER]
HEADER: Final = ("at", "account", "change", "subject", "detail")


async def members(context: RequestContext) -> web.Response:
    """Show the members, invitations and settings, with the controls that the user may use."""
    name = context.path_parameter("origin")
    await context.authorize(Scope(Verb.READ, name))
    role = await get_user_role(context, name)
    record, origin_members, group_roles, invitations, rules_by_channel = await context.read(
        lambda reader: (
            reader.get_origin(name),
            membership.members(reader, name),
            groups.get_group_roles(reader, name),
            membership.list_origin_invitations(reader, name),
            {
                channel: approval.get_rules(reader, name, channel)
                for channel in catalog_pages.sort_channels(reader.list_channel_names(name))
            },
        )
    )
    return render_page(
        context,
        "members.html",
        origin=name,
        visibility=record.visibility if record else "",
        members=origin_members,
        groups=group_roles,
        has_groups=context.depot.openid is not None,
        invitations=invitations,
        rules={
            channel: channel_rules
            for index, (channel, channel_rules) in enumerate(rules_by_channel.items())
            if channel != channels.UNSTABLE
            and (index < MAX_EDITABLE_CHANNELS or channel_rules != approval.ChannelRules())
        },
        approvals_max=approval.APPROVALS_MAX,
        roles=ASSIGNABLE_ROLES if has_role(role, Role.ADMINISTRATOR) else [Role.READONLY_MEMBER],
        may_invite=has_role(role, Role.MAINTAINER),
        may_administer=has_role(role, Role.ADMINISTRATOR),
        is_owner=role is Role.OWNER,
    )


async def invite(context: RequestContext) -> web.Response:
    """Invite an account to the origin.

    Maintainers can invite read-only members, and administrators can also offer other roles.
    """
    form = await context.form()
    origin = context.path_parameter("origin")
    role = _parse_role(form)
    name = form.get("account", "").strip()

    def change(writer: SqliteWriter, token: StoredToken) -> None:
        membership.invite(
            writer, origin, membership.get_account(writer.reader, name), role, token.account_id
        )

    await authorize_and_write(context, get_inviter_role(role), change)
    return redirect_with_notice(
        context,
        form,
        f"{name} has been invited as {role} and can accept the invitation on their account page.",
    )


async def withdraw(context: RequestContext) -> web.Response:
    """Rescind an invitation."""
    form = await context.form()
    origin, name = context.path_parameter("origin"), context.path_parameter("account")

    def change(writer: SqliteWriter, _: StoredToken) -> None:
        invitations = membership.list_origin_invitations(writer.reader, origin)
        invitation = next((pending for pending in invitations if pending.account == name), None)
        if invitation is None:
            raise NotFoundError(f"invitation for {name}", "no longer exists")
        membership.rescind(writer, invitation)

    await authorize_and_write(context, Role.ADMINISTRATOR, change)
    return redirect_with_notice(context, form, f"The invitation for {name} has been withdrawn.")


async def update_member(context: RequestContext) -> web.Response:
    """Change a member's role, or remove the member if the submitted role is empty."""
    form = await context.form()
    origin, name = context.path_parameter("origin"), context.path_parameter("account")
    role = None if form.get("role") == "" else _parse_role(form)

    def change(writer: SqliteWriter, token: StoredToken) -> None:
        account = membership.get_account(writer.reader, name)
        if (
            account.id == token.account_id
            or writer.reader.get_role(account.id, origin) is Role.OWNER
        ):
            raise DeniedError(
                f"account {name}",
                "you cannot change your own membership or the owner's; ask another administrator",
                status=403,
            )
        if role is None:
            membership.remove_member(writer, origin, account)
        else:
            membership.set_role(writer, origin, account, role)

    await authorize_and_write(context, Role.OWNER if role is None else Role.ADMINISTRATOR, change)
    if role is None:
        return redirect_with_notice(context, form, f"{name} is no longer a member of {origin}.")
    return redirect_with_notice(context, form, f"{name} now has the role {role} in {origin}.")


def _parse_role(form: dict[str, str]) -> Role:
    if form.get("role") not in ASSIGNABLE_ROLES:
        raise UsageError("role", f"is not one of {', '.join(ASSIGNABLE_ROLES)}")
    return Role(form["role"])


async def update_group(context: RequestContext) -> web.Response:
    """Change an OpenID Connect group's role, or revoke it if the submitted role is empty."""
    form = await context.form()
    origin = context.path_parameter("origin")
    name = form.get("group", "").strip()
    role = None if form.get("role") == "" else _parse_role(form)
    await change_group(context, name, role)
    outcome = (
        f"now has the role {role} in {origin}. Its members get the role at their next sign-in"
        if role
        else f"no longer has a role in {origin}"
    )
    return redirect_with_notice(context, form, f"The group {name} {outcome}.")


async def update_visibility(context: RequestContext) -> web.Response:
    """Set the default visibility of the origin's new packages."""
    form = await context.form()
    origin = context.path_parameter("origin")
    token = await context.authorize(Scope(Verb.ADMIN, origin))
    new_visibility = form.get("visibility", "")
    if new_visibility not in VISIBILITIES:
        raise UsageError("visibility", f"is not one of {', '.join(VISIBILITIES)}")
    await context.write(
        lambda writer: membership.set_visibility(writer, origin, new_visibility), token
    )
    return redirect_with_notice(
        context,
        form,
        f"New packages of {origin} will be {new_visibility}. Existing packages are not affected.",
    )


async def update_rules(context: RequestContext) -> web.Response:
    """Set a channel's approval and test requirements."""
    form = await context.form()
    origin, channel = context.path_parameter("origin"), context.path_parameter("channel")
    token = await context.authorize(Scope(Verb.ADMIN, origin))
    count = form.get("approvals", "")
    is_small_number = count.isascii() and count.isdecimal() and len(count) < 4
    if not is_small_number or not 1 <= int(count) <= approval.APPROVALS_MAX:
        raise UsageError("approvals", f"is not a number from 1 to {approval.APPROVALS_MAX}")
    new_rules = approval.ChannelRules(
        required_approvals=int(count), requires_tests="tested" in form
    )
    await context.write(
        lambda writer: approval.set_rules(writer, origin, channel, new_rules), token
    )
    return redirect_with_notice(
        context,
        form,
        f"The rules of {channel} have been updated. Releases already in the channel are not "
        "affected.",
    )


async def show_history(context: RequestContext) -> web.Response:
    """Show the origin's audit log to its members."""
    origin = context.path_parameter("origin")
    await context.authorize(Scope(Verb.READ, origin))
    start = get_offset(context)
    entries = await context.read(lambda reader: account_pages.list_history(reader, origin, start))
    return render_page(
        context,
        "history.html",
        origin=origin,
        entries=entries,
        start=start,
        count=account_pages.HISTORY_PAGE_SIZE,
    )


# --- CSV export of an origin's audit log, which is available only to its members
#
#     GET /origins/{origin}/history.csv?from=2026-11-01&until=2026-11-30
#
# Both dates are inclusive and optional. The file is streamed in batches, so it can be of any
# length. A name that a spreadsheet would evaluate as a formula is prefixed with an apostrophe.


def format_csv(entries: Iterable[HistoryEntry]) -> str:
    from steadlib.web.pages import iso_time

    buffer = io.StringIO()
    csv.writer(buffer).writerows(
        (
            iso_time(entry.at_us),
            entry.account,
            entry.verb,
            escape_formula(entry.object_name),
            entry.suffix,
        )
        for entry in entries
    )
    return buffer.getvalue()


def escape_formula(text: str) -> str:
    return f"'{text}" if text.startswith(("=", "+", "-", "@")) else text


async def export_history(context: RequestContext) -> web.StreamResponse:
    origin = context.path_parameter("origin")
    query = context.request.query
    await context.authorize(Scope(Verb.READ, origin))
    since = parse_day_us(query["from"], "from") if query.get("from") else 0
    until = parse_day_us(query["until"], "until", offset_days=1) if query.get("until") else None

    def read_batch(reader: SqliteReader, before: int | None) -> tuple[str, int]:
        """Return the next batch as CSV, and its lowest sequence number."""
        entries = list_entries_before(
            reader, origin, before, limits.UNPAGINATED_ROWS_MAX, since_us=since, until_us=until
        )
        return format_csv(entries.values()), min(entries, default=0)

    response = web.StreamResponse(
        headers={
            "Content-Disposition": f'attachment; filename="{origin}-changes.csv"',
            "Cache-Control": "no-store",
        }
    )
    response.content_type = "text/csv"
    response.charset = "utf-8"
    await response.prepare(context.request)
    await response.write((",".join(HEADER) + "\r\n").encode())
    before: int | None = None
    while before != 0:  # Sequence numbers start at 1, so 0 means that no entries are left.
        text, before = await context.read(partial(read_batch, before=before))
        await response.write(text.encode())
    await response.write_eof()
    return response


ACTIONS: Final[dict[tuple[str, str], PageHandler]] = {
    ("GET", "/origins/{origin}/members"): members,
    ("GET", "/origins/{origin}/history"): show_history,
    ("GET", "/origins/{origin}/history.csv"): export_history,
    ("POST", "/origins/{origin}/invite"): invite,
    ("POST", "/origins/{origin}/members/{account}"): update_member,
    ("POST", "/origins/{origin}/groups"): update_group,
    ("POST", "/origins/{origin}/invitations/{account}/withdraw"): withdraw,
    ("POST", "/origins/{origin}/visibility"): update_visibility,
    ("POST", "/origins/{origin}/channels/{channel}/rules"): update_rules,
}
