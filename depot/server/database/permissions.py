"""Authorization of requests against the roles currently stored in the catalog.

A request's permissions are checked a second time in its write transaction. A large upload takes
minutes, during which the role may be removed, the token revoked or the account disabled. A token
that merely expires during the request is still accepted. The access rules themselves are in
access.py.
"""

from __future__ import annotations

from msgspec.structs import replace

from depot.server import access
from depot.server.access import Grant, Role, Scope, StoredToken
from depot.server.database.sqlite_reader import SqliteReader
from steadlib.errors import DeniedError, NotFoundError


def authorize(
    reader: SqliteReader,
    token: StoredToken | None,
    required_scope: Scope,
    *,
    deny_with_401: bool = False,
    minimum_role: Role | None = None,
) -> StoredToken:
    """Check a permission, and return a copy of the token with the grant recorded.

    Raise DeniedError as described in `access.check_permission`, or NotFoundError if the origin does
    not exist.
    """
    origin = required_scope.origin
    role = None
    if token is not None and origin is not None:
        role = reader.get_role(token.account_id, origin)
    try:
        authorized = access.check_permission(
            token, required_scope, role, deny_with_401=deny_with_401, at_least=minimum_role
        )
    except DeniedError:
        if origin is None:
            raise
        record = reader.get_origin(origin)
        if token is not None and record is None:
            raise NotFoundError(
                f"origin {origin}", "does not exist", next=f"stead origin create {origin}"
            ) from None
        # Repeat the check with details that make the error message more helpful.
        owner = None if record is None else record.owner
        invited_role = None
        if token is not None and role is None:
            invited_role = reader.get_invited_role(token.account_id, origin)
        authorized = access.check_permission(
            token,
            required_scope,
            role,
            deny_with_401=deny_with_401,
            at_least=minimum_role,
            owner=owner,
            invited=invited_role,
        )
    return replace(
        authorized,
        granted=(*authorized.granted, Grant(required_scope, deny_with_401, minimum_role)),
    )


def recheck_grants(reader: SqliteReader, request_token: StoredToken) -> None:
    """Raise DeniedError if the token has lost a permission granted during this request."""
    if not request_token.granted:  # Changes made by the depot itself have no grants to check.
        return
    token = reader.get_token(request_token.public_id)
    if token is None or token.revoked_us is not None:
        raise DeniedError("access denied", "the token was revoked during the request", status=401)
    for grant in request_token.granted:
        authorize(
            reader,
            token,
            grant.required_scope,
            deny_with_401=grant.deny_with_401,
            minimum_role=grant.minimum_role,
        )
