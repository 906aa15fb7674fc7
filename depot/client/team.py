"""Async depot requests for managing origin members and signing in.

Callers identify an invitation by its origin and account, and this module looks up the depot's ID
for it. `Depot.ask` sends a request, and a request's subject names it in error messages. See api.py
for the other requests.
"""

from __future__ import annotations

import json
from collections.abc import Mapping
from typing import Final

from msgspec import Struct, field

from depot import routes
from depot.client import responses
from depot.client.advice import suggest_on_error
from depot.client.api import Depot
from depot.client.bodies import read_body, read_value
from depot.client.requests import DepotRequest
from depot.messages import OriginMembers
from depot.routes import Route
from hart.ident import ORIGIN
from steadlib.errors import ConflictError, DeniedError, NotFoundError, UsageError

DEFAULT_POLL_INTERVAL_S: Final = 2.0
# The bounds for the login poll interval that a depot may request.
MIN_POLL_INTERVAL_S: Final = 0.1
MAX_POLL_INTERVAL_S: Final = 60.0


class MemberRow(Struct):
    account: str
    role: str
    state: str
    group: str | None = None


class Invitation(Struct):
    """An invitation in the format of Habitat's Builder, which has no roles."""

    id: str
    origin: str
    account: str = field(name="account_name")
    at: str = field(name="created_at")  # The time at which the invitation was created.
    role: str = ""


class SessionToken(Struct):
    account: str
    token: str
    id: str
    expires_at: str


async def list_members(depot: Depot, origin: str) -> list[MemberRow]:
    """Return a row for each of an origin's members, invitations and groups.

    An account's `state` is "member", "disabled", "invited" or "declined". Its `group` is set if its
    role comes from a group. Each group also has its own row, with the account `group NAME` and the
    state "group".
    """
    subject = f"members of origin {origin}"
    response = await depot.ask(DepotRequest(routes.MEMBERS, _build_path_params(origin), subject))
    body = read_body(response.body, OriginMembers, subject)
    rows: list[MemberRow] = []
    for member in body.members:
        state = "disabled" if member.disabled else "member"
        rows.append(MemberRow(member.account, member.role, state, member.group))
    for invited in body.invitations:
        state = "declined" if invited.ignored else "invited"
        rows.append(MemberRow(invited.account, invited.role, state))
    rows.extend(
        MemberRow(f"group {grant.group}", grant.role, "group", grant.group) for grant in body.groups
    )
    return rows


async def set_group_role(depot: Depot, origin: str, group: str, role: str) -> None:
    """Grant a role in an origin to a group from the depot's OpenID provider."""
    subject = f"role of group {group} in {origin}"
    with suggest_on_error(NotFoundError, f"stead origin info {origin}"):
        await _send_change(
            depot,
            routes.GROUP_ROLE,
            subject,
            _build_path_params(origin) | {"group": group},
            {"role": role},
        )


async def remove_group(depot: Depot, origin: str, group: str) -> None:
    await _send_change(
        depot,
        routes.GROUP_REMOVE,
        f"role of group {group} in {origin}",
        _build_path_params(origin) | {"group": group},
    )


async def invite(depot: Depot, origin: str, account: str, role: str, *, join: bool = False) -> None:
    """Invite an account to an origin and, if `join` is true, accept on its behalf.

    Raise ConflictError if the account is already a member or has already been invited.
    """
    subject = f"invitation of {account} to {origin}"
    path_params = _build_path_params(origin, account)
    request = DepotRequest(
        routes.INVITE,
        path_params,
        subject,
        query={"role": role},
        accepted_statuses=(200, 201),
        repeatable=False,
    )
    no_account_advice = (
        f"ask {account} to sign in once with `stead depot login`, or run on the depot's host: "
        f"stead depot password {account}"
    )
    with (
        suggest_on_error(NotFoundError, no_account_advice),
        suggest_on_error(
            ConflictError,
            f"to change the role of a member: stead origin role {origin} {account} {role}",
        ),
    ):
        response = await depot.ask(request)
        invitation_id = responses.text_of(responses.decode(response.body, subject), "id", subject)
    if join:
        await depot.ask(
            DepotRequest(
                routes.INVITATION_ACCEPT,
                {"origin": origin, "invitation": invitation_id},
                subject,
                accepted_statuses=(200, 204),
            )
        )


async def list_invitations(depot: Depot, origin: str | None = None) -> list[Invitation]:
    """Return the pending invitations to `origin`, or by default the current account's."""
    subject = f"invitations to {origin}" if origin else "invitations"
    if origin:
        request = DepotRequest(routes.INVITATIONS, _build_path_params(origin), subject)
    else:
        request = DepotRequest(routes.USER_INVITATIONS, {}, subject)
    response = await depot.ask(request)
    body = responses.decode(response.body, subject)
    # An origin's list is wrapped in an object, whereas an account's list is a bare array.
    rows = body.get("invitations") if isinstance(body, dict) else body
    return read_value(rows, list[Invitation], subject)


async def respond_to_invitation(depot: Depot, origin: str, *, accept: bool) -> None:
    """Accept or decline the current account's invitation to an origin.

    Raise NotFoundError if there is no such invitation.
    """
    invitation = next((row for row in await list_invitations(depot) if row.origin == origin), None)
    if invitation is None:
        advice = f"ask an administrator: stead origin invite {origin} ACCOUNT"
        raise NotFoundError(
            f"invitation to {origin}", "not found for this token's account", next=advice
        )
    await _resolve_invitation(depot, invitation, accept=accept)


async def _resolve_invitation(depot: Depot, invitation: Invitation, *, accept: bool) -> None:
    route = routes.INVITATION_ACCEPT if accept else routes.INVITATION_RESCIND
    path_params = {"origin": invitation.origin, "invitation": invitation.id}
    await depot.ask(
        DepotRequest(
            route, path_params, f"invitation to {invitation.origin}", accepted_statuses=(200, 204)
        )
    )


async def set_role(depot: Depot, origin: str, account: str, role: str) -> None:
    await _send_change(
        depot,
        routes.ROLE_CHANGE,
        f"role of {account} in {origin}",
        _build_path_params(origin, account),
        {"role": role},
    )


async def remove_member(depot: Depot, origin: str, account: str) -> None:
    """Remove a member or withdraw an invitation. Raise NotFoundError if neither exists."""
    for row in await list_invitations(depot, origin):
        if row.account == account:
            return await _resolve_invitation(depot, row, accept=False)
    if account not in [row.account for row in await list_members(depot, origin)]:
        raise NotFoundError(
            f"account {account}",
            f"is not a member of origin {origin}",
            next=f"stead origin members {origin}",
        )
    return await _send_change(
        depot, routes.USER_REMOVE, f"{account} in {origin}", _build_path_params(origin, account)
    )


async def transfer_origin(depot: Depot, origin: str, account: str) -> None:
    """Make a member the owner of the origin."""
    await _send_change(
        depot,
        routes.ORIGIN_TRANSFER,
        f"transfer of origin {origin}",
        _build_path_params(origin, account),
    )


async def leave_origin(depot: Depot, origin: str) -> None:
    await _send_change(
        depot, routes.ORIGIN_DEPART, f"request to leave origin {origin}", _build_path_params(origin)
    )


async def delete_origin(depot: Depot, origin: str) -> None:
    """Delete an origin.

    Raise ConflictError if it still has packages, other members or additional channels.
    """
    with suggest_on_error(
        ConflictError, f"stead origin members {origin}; stead pkg search {origin}"
    ):
        await _send_change(
            depot, routes.ORIGIN_DELETE, f"origin {origin}", _build_path_params(origin)
        )


# --- signing in


class PendingLogin(Struct, frozen=True):
    """A login that completes when the user confirms `code` at `confirmation_url`.

    The client presents `secret` to collect the token, and polls every `poll_interval_s` seconds.
    """

    code: str
    secret: str
    confirmation_url: str
    poll_interval_s: float


async def sign_in(depot: Depot, account: str, password: str) -> SessionToken:
    """Exchange an account's password for a session token.

    Raise DeniedError if the credentials are wrong, and UnavailableError after too many attempts.
    """
    body = json.dumps({"account": account, "password": password}).encode()
    response = await depot.ask(
        DepotRequest(
            routes.SIGN_IN, {}, "sign-in", body=body, accepted_statuses=(200, 401), repeatable=False
        )
    )
    if response.status == 401:
        advice = f"on the depot's host: stead depot password {account}"
        raise DeniedError(
            f"sign-in at {depot.url}", "incorrect account name or password", next=advice
        )
    return read_body(response.body, SessionToken, "sign-in")


async def start_login(depot: Depot) -> PendingLogin:
    subject = "login"
    response = await depot.ask(
        DepotRequest(routes.LOGIN_START, {}, subject, body=b"{}", repeatable=False)
    )
    body = responses.decode(response.body, subject)
    code, secret, path = (
        responses.text_of(body, name, subject, empty=True) for name in ("code", "secret", "page")
    )
    wait_s = body.get("wait_s")
    poll_interval_s = DEFAULT_POLL_INTERVAL_S
    if isinstance(wait_s, int | float):
        poll_interval_s = min(max(float(wait_s), MIN_POLL_INTERVAL_S), MAX_POLL_INTERVAL_S)
    site_url = depot.url.rpartition("/")[0]  # The depot's URL without the API prefix.
    return PendingLogin(code, secret, site_url + path, poll_interval_s)


async def poll_login(depot: Depot, login: PendingLogin) -> SessionToken | None:
    """Return the session token, or None if the user has not confirmed the login yet.

    Raise NotFoundError if the code has expired.
    """
    body = json.dumps({"secret": login.secret}).encode()
    request = DepotRequest(
        routes.LOGIN_COLLECT,
        {"code": login.code},
        "login",
        body=body,
        accepted_statuses=(200, 202),
        repeatable=False,
    )
    response = await depot.ask(request)
    return None if response.status == 202 else read_body(response.body, SessionToken, "sign-in")


async def _send_change(
    depot: Depot,
    route: Route,
    subject: str,
    path_params: Mapping[str, str],
    query: Mapping[str, str] | None = None,
) -> None:
    await depot.ask(
        DepotRequest(
            route,
            path_params,
            subject,
            query=query or {},
            accepted_statuses=(200, 204),
            repeatable=False,
        )
    )


def _build_path_params(origin: str, account: str | None = None) -> dict[str, str]:
    if not ORIGIN.fullmatch(origin):
        raise UsageError(
            f"origin {origin!r}",
            "is not a valid origin name",
            next="use lowercase letters, digits, `_` and `-`, for example acme",
        )
    if account is None:
        return {"origin": origin}
    if not routes.ACCOUNT.fullmatch(account):
        raise UsageError(
            f"account {account!r}",
            "is not a valid account name",
            next="use letters, digits and _ . @ + -",
        )
    return {"origin": origin, "user": account}
