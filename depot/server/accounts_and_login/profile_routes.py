"""HTTP handlers for the caller's own profile and access tokens.

Status codes and fields match Habitat Builder. Unlike in Builder, an account can have many tokens,
and each secret is shown only once. `/profile/tokens` provides further details about them. A
restricted token cannot make changes here, since it could otherwise escalate its own privileges.
"""

from __future__ import annotations

import base64
import re
from typing import Any, Final

from aiohttp import web
from msgspec.structs import asdict

from depot import routes
from depot.server import access, tokens
from depot.server.access import Scope, StoredToken, Verb
from depot.server.database.catalog import DepotAccount
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.request import RequestContext
from depot.server.responses import empty_response, json_response
from depot.server.store import now_us
from steadlib import limits
from steadlib.errors import DeniedError, FormatError, NotFoundError, UsageError

EMAIL_MAX: Final = 254  # The maximum length of an email address (RFC 5321).
NO_CACHE: Final = {"Cache-Control": routes.NO_CACHE}


async def get_profile(context: RequestContext) -> web.Response:
    """Return the authenticated account's ID, name and email address."""
    token = context.require_token()

    def query(reader: SqliteReader) -> tuple[DepotAccount | None, Any]:
        return reader.get_account(token.account_id), _read_profile(reader, token.account_id)

    account, profile_row = await context.read(query)
    assert account is not None, "tokens refer to their account"
    body = {
        "id": str(account.id),
        "email": profile_row["email"] if profile_row else "",
        "name": account.name,
        "created_at": routes.timestamp(account.created_us),
        "updated_at": routes.timestamp(
            profile_row["updated_us"] if profile_row else account.created_us
        ),
    }
    return json_response(body, headers=NO_CACHE)


def _read_profile(reader: SqliteReader, account_id: int) -> Any:
    return reader.fetch_one("SELECT * FROM profiles WHERE account_id = ?", account_id)


def get_email(reader: SqliteReader, account_id: int) -> str:
    """Return the account's email address, or an empty string if it has none."""
    row = _read_profile(reader, account_id)
    return str(row["email"]) if row else ""


async def update_profile(context: RequestContext) -> web.Response:
    """Set the account's email address."""
    token = await context.authorize(Scope(Verb.ADMIN), deny_with_401=True)
    email = (await context.json()).get("email", "")
    if not isinstance(email, str) or not email or len(email) > EMAIL_MAX or not email.isprintable():
        raise UsageError("this request", "has no valid email address")
    await context.write(
        lambda writer: set_email(writer, token.account_id, token.account, email), token
    )
    return empty_response()


def set_email(writer: SqliteWriter, account_id: int, account: str, email: str) -> None:
    upsert = """
        INSERT INTO profiles (account_id, email, updated_us) VALUES (?, ?, ?)
        ON CONFLICT (account_id)
        DO UPDATE SET email = excluded.email, updated_us = excluded.updated_us
    """
    writer.execute(upsert, account_id, email, writer.at_us)
    writer.record_audit("account.email", account)


async def get_license(context: RequestContext) -> web.Response:
    """Respond with 404, because this depot does not use license keys."""
    context.require_token()
    raise NotFoundError("license key", "is not needed for this depot")


async def set_license(context: RequestContext) -> web.Response:
    """Respond with 400, because this depot does not store license keys."""
    context.require_token()
    raise UsageError("license key", "this depot does not use or store license keys")


# Access tokens.


async def list_tokens(context: RequestContext) -> web.Response:
    """List the account's tokens without their secrets, which the depot does not store."""
    token = context.require_token()
    rows = [
        _serialize_token(stored, f"{access.TOKEN_FORMAT.prefix}{stored.public_id}…")
        for stored in await _list_readable_tokens(context, token)
    ]
    return json_response({"tokens": rows}, headers=NO_CACHE)


async def list_token_details(context: RequestContext) -> web.Response:
    """List the account's tokens with their scopes, expiry and time of last use."""
    token = context.require_token()
    now = now_us()
    rows = [
        {"number": get_numeric_id(stored), **asdict(tokens.describe_token(stored, now))}
        for stored in await _list_readable_tokens(context, token)
    ]
    return json_response({"tokens": rows}, headers=NO_CACHE)


async def create_token(context: RequestContext) -> web.Response:
    """Create an access token.

    The optional request body can set `scopes` and `expires`, a lifetime such as `30d`.
    """
    token = await context.authorize(Scope(Verb.ADMIN))
    body = await context.json() if context.request.body_exists else {}
    scopes = body.get("scopes", [])
    expires = body.get("expires", "1y")
    if not isinstance(scopes, list) or not isinstance(expires, str):
        raise UsageError("this request", "has an invalid `scopes` or `expires` field")
    if len(await _list_valid_tokens(context, token)) >= limits.TOKENS_MAX:
        cause = f"has reached the limit of {limits.TOKENS_MAX} valid tokens"
        advice = "delete an unused token"
        raise DeniedError(
            f"account {token.account}",
            cause,
            next=advice,
            status=403,
            text=f"this account {cause}: {advice}",
        )
    scope_names = [str(scope) for scope in scopes]
    new_token = await tokens.create(
        context.depot.store,
        token.account,
        scope_names,
        access.parse_expiry_s(expires),
        by=token.account,
        allowed=token,
    )
    public_id = new_token.id
    stored = await context.read(lambda reader: reader.get_token(public_id))
    assert stored is not None, public_id
    return json_response(_serialize_token(stored, new_token.token), headers=NO_CACHE)


async def delete_token(context: RequestContext) -> web.Response:
    """Revoke one of the account's access tokens by its numeric ID."""
    id_text = context.path_parameter("token")
    if not re.fullmatch(r"[0-9]{1,19}", id_text, re.ASCII):
        raise FormatError(
            "access token",
            f"{id_text[:64]!a} is not a valid token ID",
            text="Error parsing access token.",
        )
    token = await context.authorize(Scope(Verb.ADMIN))
    numeric_id = str(int(id_text))  # This removes leading zeros.
    valid_tokens = await _list_valid_tokens(context, token)
    public_id = next(
        (stored.public_id for stored in valid_tokens if get_numeric_id(stored) == numeric_id), None
    )
    if public_id is None:
        raise DeniedError(
            "access token",
            "does not belong to this account",
            status=401,
            text="Unauthorized access.",
        )
    await context.write(lambda writer: writer.revoke_token(public_id), token)
    return empty_response()


async def _list_valid_tokens(context: RequestContext, token: StoredToken) -> list[StoredToken]:
    """Return the account's tokens that are neither expired nor revoked."""
    now = now_us()
    account_id = token.account_id
    account_tokens = await context.read(lambda reader: reader.list_account_tokens(account_id))
    return [
        stored for stored in account_tokens if stored.revoked_us is None and now < stored.expires_us
    ]


async def _list_readable_tokens(context: RequestContext, token: StoredToken) -> list[StoredToken]:
    """Return the valid tokens that this token may list.

    A token whose scopes do not cover `read` can see only itself.
    """
    valid_tokens = await _list_valid_tokens(context, token)
    if token.allows(Scope(Verb.READ)):
        return valid_tokens
    return [stored for stored in valid_tokens if stored.public_id == token.public_id]


def get_numeric_id(token: StoredToken) -> str:
    """Derive the API's 64-bit numeric ID from the start of a token's public ID."""
    first_bytes = base64.b32decode(token.public_id.upper())[:8]
    # Drop one bit so that the number fits into a signed 64-bit integer.
    return str(int.from_bytes(first_bytes, "big") >> 1)


def _serialize_token(token: StoredToken, text: str) -> dict[str, str]:
    created = routes.timestamp(token.created_us)
    return {
        "id": get_numeric_id(token),
        "account_id": str(token.account_id),
        "token": text,
        "created_at": created,
    }


HANDLERS: Final = {
    routes.PROFILE: get_profile,
    routes.PROFILE_CHANGE: update_profile,
    routes.LICENSE_SHOW: get_license,
    routes.LICENSE_CHANGE: set_license,
    routes.TOKEN_LIST: list_tokens,
    routes.TOKEN_CREATE: create_token,
    routes.TOKEN_DELETE: delete_token,
    routes.TOKEN_DETAILS: list_token_details,  # GET /profile/tokens.
}
