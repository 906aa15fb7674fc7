"""Form handlers for changing channels in the browser.

The same permissions apply as in the API. Each handler redirects back to the form's page, so
reloading does not repeat the change. A signed channel can be changed only from a machine that has
the origin's key. Cross-site requests are rejected before they reach these handlers (see
accounts_and_login/session_cookie.py).
"""

from __future__ import annotations

from typing import Final

from aiohttp import web
from msgspec.structs import asdict

from depot import channels
from depot.messages import RevertResult
from depot.server.access import Scope, StoredToken, Verb
from depot.server.api.channel_routes import demote_or_reject, promote_release
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.database.trust_records import get_stored_state
from depot.server.lifecycle import history
from depot.server.lifecycle.approval import make_approver
from depot.server.request import RequestContext
from depot.server.web.notice import redirect_with_notice
from depot.server.web.pages import PageHandler
from hart.ident import Ident
from steadlib.errors import ConflictError, DeniedError
from steadlib.listing import summarize_names


async def promote(context: RequestContext) -> web.Response:
    """Approve a release and, as in the API, promote it once the channel's rules are met."""
    form, ident, channel, token = await _parse_channel_form(context, "promote")
    unmet_rules = await promote_release(context, ident, None, channel, token)
    if ident in unmet_rules:
        return redirect_with_notice(
            context,
            form,
            f"Your approval has been recorded. {ident} is not in {channel} yet: "
            f"it {unmet_rules[ident]}.",
        )
    return redirect_with_notice(context, form, f"{ident} is now in {channel}.")


async def demote(context: RequestContext) -> web.Response:
    form, ident, channel, token = await _parse_channel_form(context, "demote")
    channels.check_demote(channel)

    def change(writer: SqliteWriter) -> bool:
        packages = writer.reader.list_release_packages(ident)
        context.require_published(next(iter(packages), None))
        return demote_or_reject(writer, writer.require_channel(ident.origin, channel), packages)

    was_in_channel = await context.write(change, token)
    if was_in_channel:
        return redirect_with_notice(context, form, f"{ident} has been removed from {channel}.")
    return redirect_with_notice(context, form, f"{ident} was not in {channel}.")


async def _parse_channel_form(
    context: RequestContext, action: str
) -> tuple[dict[str, str], Ident, str, StoredToken]:
    """Parse and authorize a promote or demote form.

    Return the form, the release's ident, the channel and the authorized token.
    """
    form = await context.form()
    ident = context.ident()
    channel = channels.check_name(form.get("channel", ""))
    token = await context.authorize(Scope(Verb.PROMOTE, ident.origin, channel))
    await _check_unsigned(context, ident.origin, channel, f"stead pkg {action} {ident} {channel}")
    return form, ident, channel, token


_REVERT_LABELS: Final = {
    "added": "restored:",
    "removed": "removed:",
    "waiting": "waiting for another account's approval:",
    "left_out": "other targets are unchanged:",
}


async def revert(context: RequestContext) -> web.Response:
    """Undo the last change to a channel.

    The form names the change, so that a later one that the user has not seen is never undone.
    """
    form = await context.form()
    origin = context.path_parameter("origin")
    channel = channels.check_name(context.path_parameter("channel"))
    token = await context.authorize(Scope(Verb.PROMOTE, origin, channel))
    channels.check_demote(channel)
    await _check_unsigned(context, origin, channel, f"stead channel revert {origin} {channel}")
    approve = make_approver(context)

    def change(writer: SqliteWriter) -> RevertResult:
        last_change = history.get_last_step(writer.reader, origin, channel)
        # A change can affect several releases, whose entries all have the same number.
        if last_change and form.get("number") != str(last_change.first_changes[0].step_number):
            cause = "has changed since you opened the page"
            raise ConflictError(
                f"channel {channel} of {origin}",
                cause,
                next="reload the page and review the latest change",
            )
        return history.revert(writer, origin, channel, to=None, approve=approve)

    result = asdict(await context.write(change, token))
    summaries = [
        f"{label} {summarize_names(result[key])}"
        for key, label in _REVERT_LABELS.items()
        if result[key]
    ]
    summary = "; ".join(summaries) if summaries else "no releases were affected"
    return redirect_with_notice(
        context, form, f"The last change to {channel} has been reverted; {summary}."
    )


async def _check_unsigned(context: RequestContext, origin: str, channel: str, command: str) -> None:
    """Raise DeniedError if the channel is signed, and suggest running `command` instead."""
    if await context.read(lambda reader: get_stored_state(reader, origin, channel)):
        advice = f"on a machine with the origin's secret key, run: {command}"
        raise DeniedError(
            f"channel {channel}",
            f"is signed by {origin}, and the depot cannot re-sign it",
            next=advice,
            status=403,
        )


ACTIONS: Final[dict[tuple[str, str], PageHandler]] = {
    ("POST", "/pkgs/{origin}/{name}/{version}/{release}/promote"): promote,
    ("POST", "/pkgs/{origin}/{name}/{version}/{release}/demote"): demote,
    ("POST", "/origins/{origin}/channels/{channel}/revert"): revert,
}
