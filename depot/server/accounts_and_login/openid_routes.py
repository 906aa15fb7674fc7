"""Browser sign-in through an OpenID Connect provider.

    GET  /sign-in/openid?next=PAGE   redirects to the provider
    POST /sign-in/openid             links the signed-in account to the provider
    GET  /sign-in/openid/done        the redirect URI to register with the provider

Users are identified by issuer and subject, never by name or email address, which can be reassigned.
A user's first sign-in creates an account.

A matching name is never enough to take over an existing account. The operator, or a user who is
already signed in to that account, must link it. Linking requires a form submission, so a link on
another site cannot trigger it.
"""

from __future__ import annotations

import hmac
import re
import secrets
import shlex
from collections.abc import Mapping
from typing import Final
from urllib.parse import quote, unquote, urlsplit

from aiohttp import web

from depot.routes import ACCOUNT
from depot.server.access import OPENID_ACCOUNT, RESERVED_ACCOUNTS, Scope, StoredToken, Verb
from depot.server.accounts_and_login import groups
from depot.server.accounts_and_login.session_routes import (
    get_page_base,
    redirect_with_session,
    render_page,
)
from depot.server.accounts_and_login.sign_in import create_session
from depot.server.database import permissions
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.openid.claims import EMAIL_CLAIM, USERNAME_CLAIM, get_verified_email
from depot.server.openid.provider import OpenIdProvider, SignInAttempt
from depot.server.request import RequestContext
from steadlib import limits
from steadlib.errors import ConflictError, DeniedError, NotFoundError
from steadlib.web.browser_scheme import get_browser_scheme
from steadlib.web.cookie import put_cookie, remove_cookie

ATTEMPT_COOKIE: Final = "stead_openid"
_ATTEMPT_COOKIE_FIELDS: Final = 5  # See `_store_attempt`.


async def redirect_to_provider(context: RequestContext) -> web.Response:
    provider = _get_provider(context)
    attempt = _new_attempt()
    response = web.Response(
        status=303,
        headers={
            "Location": await provider.build_authorization_url(
                attempt, _build_redirect_uri(context)
            ),
            "Cache-Control": "no-store",
        },
    )
    _store_attempt(context, response, attempt, session_id="")
    return response


async def start_linking(context: RequestContext) -> web.Response:
    """Start linking the signed-in account to an identity at the provider.

    This renders a page with a link, because forms may not redirect to another site.
    """
    provider = _get_provider(context)
    attempt = _new_attempt()
    token = await context.authorize(Scope(Verb.ADMIN))
    authorization_url = await provider.build_authorization_url(
        attempt, _build_redirect_uri(context)
    )
    response = render_page(
        context,
        "connect.html",
        account=token.account,
        provider=urlsplit(provider.issuer).netloc,
        address=authorization_url,
    )
    _store_attempt(context, response, attempt, token.public_id)
    return response


def _new_attempt() -> SignInAttempt:
    """Generate a random state, nonce and PKCE verifier."""
    return SignInAttempt(*(secrets.token_urlsafe(32) for _ in range(3)))


def _store_attempt(
    context: RequestContext, response: web.Response, attempt: SignInAttempt, session_id: str
) -> None:
    """Store the sign-in attempt in a cookie.

    `session_id` identifies the session whose account is being linked, if any.
    """
    # The cookie's fields are separated by dots, so escape any dots in the page to return to.
    target = quote(context.safe_redirect_path(context.request.query.get("next")), safe="").replace(
        ".", "%2E"
    )
    value = f"{attempt.state}.{attempt.nonce}.{attempt.verifier}.{target}.{session_id}"
    put_cookie(context.request, response, ATTEMPT_COOKIE, value, max_age_s=int(limits.LOGIN_CODE_S))


def _load_attempt(context: RequestContext) -> tuple[SignInAttempt, str, str]:
    """Return the attempt, the quoted page to return to and the session ID from the cookie.

    Raise DeniedError unless the cookie's state matches the `state` parameter of the callback.
    """
    fields = context.request.cookies.get(ATTEMPT_COOKIE, "").split(".")
    if len(fields) == _ATTEMPT_COOKIE_FIELDS:
        state, nonce, verifier, target_page, session_id = fields
        returned_state = context.request.query.get("state", "")
        if hmac.compare_digest(state.encode(), returned_state.encode(errors="surrogatepass")):
            return SignInAttempt(state, nonce, verifier), target_page, session_id
    raise DeniedError(
        "sign-in",
        "was not started in this browser, or took too long",
        next=f"{get_page_base(context)}/sign-in",
        status=401,
    )


async def handle_callback(context: RequestContext) -> web.Response:
    """Complete a sign-in when the provider redirects the browser back to the depot."""
    provider = _get_provider(context)
    attempt, target_page, linking_session_id = _load_attempt(context)
    query = context.request.query
    if "code" not in query:
        cause = f"the OpenID provider denied the request: {query.get('error', 'no reason')[:100]!a}"
        raise DeniedError("sign-in", cause, next=f"{get_page_base(context)}/sign-in", status=401)

    async def find_required_claims(subject: str) -> list[str]:
        return await context.read(lambda reader: list_required_claims(reader, provider, subject))

    claims = await provider.fetch_claims(
        query["code"], attempt, _build_redirect_uri(context), find_required_claims
    )
    # Linking must finish in the session that started it, and this token identifies that account.
    linking_token = await context.authorize(Scope(Verb.ADMIN)) if linking_session_id else None
    if linking_token is not None and linking_token.public_id != linking_session_id:
        raise DeniedError(
            "sign-in",
            "was started in another session, so the accounts were not linked",
            next=f"sign in again at {get_page_base(context)}/sign-in/password",
            status=403,
        )

    def sign_in_account(writer: SqliteWriter) -> str:
        if linking_token is not None:
            permissions.recheck_grants(writer.reader, linking_token)
        name = resolve_account(writer, provider.issuer, claims, linking_token)
        groups.sync_memberships(
            writer,
            writer.ensure_account(name),
            groups.extract_groups(claims, provider.groups_claim),
        )
        return name

    account = await context.depot.store.write(sign_in_account, by=OPENID_ACCOUNT)
    session_token = await create_session(context.depot.store, account, limits.SESSION_S)
    response = redirect_with_session(
        context, session_token, context.safe_redirect_path(unquote(target_page))
    )
    remove_cookie(response, ATTEMPT_COOKIE)
    return response


def list_required_claims(reader: SqliteReader, provider: OpenIdProvider, subject: str) -> list[str]:
    """Return the claims that this depot needs to determine a user's account and roles.

    For a user without an account, this includes the user name.
    """
    # The email address is needed only if the operator has pending links (`expected_people`), and
    # the groups only if an origin grants roles to groups. The table names are constants.
    claim_by_table = {"expected_people": EMAIL_CLAIM, "group_roles": provider.groups_claim}
    names = [] if get_linked_account(reader, provider.issuer, subject) else [USERNAME_CLAIM]
    return names + [
        claim
        for table, claim in claim_by_table.items()
        if reader.fetch_one(f"SELECT 1 AS found FROM {table} LIMIT 1") is not None  # noqa: S608
    ]


def resolve_account(
    writer: SqliteWriter,
    issuer: str,
    claims: Mapping[str, object],
    linking_token: StoredToken | None,
) -> str:
    """Return the name of the user's account, linking or creating one if necessary.

    `linking_token` is the token of the signed-in user who is linking their account, if any. Raise
    ConflictError if the name for a new account is already taken.
    """
    subject = str(claims["sub"])
    if linking_token is None:
        pending_account = _consume_pending_link(writer, subject, get_verified_email(claims))
        if pending_account is not None:
            return _link_identity(writer, issuer, subject, pending_account)
    if linked_account := get_linked_account(writer.reader, issuer, subject):
        return linked_account
    if linking_token is not None:
        return _link_identity(writer, issuer, subject, linking_token.account)
    name = choose_account_name(claims)
    if writer.reader.fetch_one("SELECT 1 AS found FROM accounts WHERE name = ?", name) is not None:
        raise _build_name_taken_error(name, subject, get_verified_email(claims))
    return _link_identity(writer, issuer, subject, name)


def _build_name_taken_error(name: str, subject: str, email: str) -> ConflictError:
    # `--openid` reads any value with an @ as an email address. If the subject contains an @, the
    # suggested command therefore has a placeholder instead.
    fallback = "ADDRESS" if "@" in subject else subject
    openid_user = shlex.quote(email or fallback)
    advice = (
        "if the account is yours, sign in with its password to link it, or run on the depot's "
        f"host: stead depot account connect {name} --openid {openid_user}"
    )
    return ConflictError(
        f"account {name}",
        "already exists and is not linked to this OpenID identity",
        next=advice,
        links={"Sign in with the account's password": "sign-in/password"},
    )


def get_linked_account(reader: SqliteReader, issuer: str, subject: str) -> str:
    """Return the account linked to an identity, or an empty string if there is none."""
    query = (
        "SELECT a.name FROM identities i JOIN accounts a ON a.id = i.account_id "
        "WHERE i.issuer = ? AND i.subject = ?"
    )
    row = reader.fetch_one(query, issuer, subject)
    return str(row["name"]) if row is not None else ""


def _consume_pending_link(writer: SqliteWriter, subject: str, email: str) -> str | None:
    """Consume the operator's pending link for this user, and return its account or None."""
    query = (
        "SELECT a.name, e.person FROM expected_people e JOIN accounts a ON a.id = e.account_id "
        "WHERE e.person IN (?, ?)"
    )
    # A pending link names either a subject or an email address. Some providers let users choose
    # their subject, so ignore a subject that contains an @. Otherwise a user could choose the
    # subject `ana@example.org` and take the account that is meant for the owner of that address.
    by_subject = "" if "@" in subject else subject
    row = writer.reader.fetch_one(query, by_subject, email)
    if row is None:
        return None
    writer.remove_rows(("expected_people",), person=row["person"])
    return str(row["name"])


def _link_identity(writer: SqliteWriter, issuer: str, subject: str, name: str) -> str:
    """Link an identity to the named account for all future sign-ins."""
    upsert = (
        "INSERT INTO identities VALUES (?, ?, ?) "
        "ON CONFLICT (issuer, subject) DO UPDATE SET account_id = excluded.account_id"
    )
    writer.execute(upsert, issuer, subject, writer.ensure_account(name).id)
    writer.record_audit("account.identity", name, issuer=issuer, person=subject)
    return name


def choose_account_name(claims: Mapping[str, object]) -> str:
    """Choose a name for a new account from the user name, email address or subject.

    The first claim that yields a valid, unreserved name is used.
    """
    for claim in ("preferred_username", "email", "sub"):
        # Replace the characters that account names cannot contain, and apply their length limit.
        text = re.sub(r"[^A-Za-z0-9_.@+-]", "-", str(claims.get(claim) or "")).lstrip("_.@+-")[:100]
        if ACCOUNT.fullmatch(text) and text not in RESERVED_ACCOUNTS:
            return text
    raise DeniedError(
        "sign-in",
        "the OpenID provider did not send a usable username",
        next="configure the provider to send the preferred_username claim",
        status=401,
    )


def _get_provider(context: RequestContext) -> OpenIdProvider:
    if context.depot.openid is None:
        raise NotFoundError(
            "OpenID sign-in",
            "is not configured",
            next="stead depot serve --openid-issuer URL --openid-client NAME",
        )
    return context.depot.openid


def _build_redirect_uri(context: RequestContext) -> str:
    """Return the redirect URI, using the scheme and host by which the browser connected."""
    request = context.request
    scheme = get_browser_scheme(request.headers, request.scheme)
    return f"{scheme}://{request.host}{get_page_base(context)}/sign-in/openid/done"


PAGES: Final = {
    ("GET", "/sign-in/openid"): redirect_to_provider,
    ("POST", "/sign-in/openid"): start_linking,
    ("GET", "/sign-in/openid/done"): handle_callback,
}
