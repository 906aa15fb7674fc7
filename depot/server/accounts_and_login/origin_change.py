"""A helper for origin changes that require a minimum role."""

from __future__ import annotations

from collections.abc import Callable

from depot.server.access import Role, Scope, StoredToken, Verb
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.request import RequestContext


async def authorize_and_write[T](
    context: RequestContext, at_least: Role, change: Callable[[SqliteWriter, StoredToken], T]
) -> T:
    """Authorize and run a write to the origin named in the URL path.

    The token must have the `admin` scope, and its account must have at least the given role in the
    origin. Otherwise, raise DeniedError (401 or 403).
    """
    token = await context.authorize(
        Scope(Verb.ADMIN, context.path_parameter("origin")), at_least=at_least
    )
    return await context.write(lambda writer: change(writer, token), token)
