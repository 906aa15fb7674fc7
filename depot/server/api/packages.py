"""HTTP handlers that list, search, describe and upload packages.

Unlike Habitat Builder, the depot honors `target=` when showing a single package, and verifies an
upload before storing it. See downloads.py for downloads and publish.py for the publishing steps.
"""

from __future__ import annotations

import hashlib
import re
from collections.abc import Callable
from urllib.parse import unquote_to_bytes

from aiohttp import web

from depot import routes
from depot.server import responses
from depot.server.access import Scope, Verb
from depot.server.database.catalog import PUBLIC, Package, PackageQuery
from depot.server.database.sqlite_reader import SqliteReader
from depot.server.lifecycle import notices
from depot.server.publish import UploadParameters
from depot.server.request import RequestContext
from depot.server.responses import json_response
from steadlib import limits
from steadlib.errors import FormatError, NotFoundError, UsageError

_CHECKSUM = re.compile(r"[0-9a-f]{64}")


async def list_packages(context: RequestContext) -> web.Response:
    """List the releases of an origin, a package or a version.

    The `range` parameter is an exact offset. A negative value requests all rows.
    """
    match_info = context.request.match_info
    start = context.range_offset()
    distinct = context.query_flag("distinct")
    query = PackageQuery(
        origin=match_info["origin"],
        name=match_info.get("name"),
        version=match_info.get("version"),
        distinct=distinct,
        newest_first=not distinct,
    )
    count = routes.PAGE if start >= 0 else limits.UNPAGINATED_ROWS_MAX
    return await _respond_with_page(context, query, start=max(start, 0), count=count)


async def search(context: RequestContext) -> web.Response:
    """Search for packages by the words in their origin and name."""
    try:
        unquote_to_bytes(context.request.raw_path.partition("?")[0]).decode()
    except UnicodeDecodeError as error:
        raise FormatError("this search", "is not percent-encoded UTF-8") from error
    words = context.path_parameter("query").lower().replace("/", " ").split()
    # Every word starts with the empty string, so an empty search matches all packages.
    terms = tuple(words[: limits.SEARCH_TERMS_MAX]) or ("",)
    return await respond_with_listing(
        context, PackageQuery(search_terms=terms, distinct=context.query_flag("distinct"))
    )


async def respond_with_listing(
    context: RequestContext, package_query: PackageQuery
) -> web.Response:
    """Respond with the page that contains the offset given in the `range` parameter."""
    page_start = max(context.range_offset(), 0) // routes.PAGE * routes.PAGE
    return await _respond_with_page(context, package_query, start=page_start, count=routes.PAGE)


async def _respond_with_page(
    context: RequestContext, package_query: PackageQuery, *, start: int, count: int
) -> web.Response:
    return await context.read(
        lambda reader: responses.page_response(
            reader.list_packages(package_query, start=start, count=count), start=start
        )
    )


async def list_versions(context: RequestContext) -> web.Response:
    """List a package's versions, each with its release count, newest release and targets."""
    origin, name = context.path_parameter("origin"), context.path_parameter("name")
    return await context.read(
        lambda reader: json_response(
            [
                responses.serialize_version(row, origin, name)
                for row in reader.list_versions(origin, name)
            ]
        )
    )


async def get_latest_release(context: RequestContext) -> web.Response:
    """Return the newest release of a package or version that has not been yanked."""
    ident, target = context.ident(), context.target()
    return await respond_with_package(
        context, lambda reader: reader.get_latest_release(ident, target), brief=True
    )


async def get_release(context: RequestContext) -> web.Response:
    """Return the metadata of a release."""
    ident = context.ident()
    requested_target = context.explicit_target()
    target = context.target()

    def find(reader: SqliteReader) -> Package | None:
        release = reader.get_package(ident, target)
        if release is None and requested_target is None:
            return reader.get_package(ident, target=None)  # Accept any target.
        return release

    return await respond_with_package(context, find, brief=True, cacheable=True)


async def respond_with_package(
    context: RequestContext,
    find_package: Callable[[SqliteReader], Package | None],
    *,
    brief: bool,
    cacheable: bool = False,
) -> web.Response:
    """Respond with the package that `find` returns, or with 404.

    `brief` leaves out the manifest and configuration. If `cacheable` is true, HTTP caches may store
    the response for a public package. They must revalidate it, because the package's channels and
    notices can change.
    """
    release = context.select_file(await context.read_inline(find_package))
    response = json_response(
        responses.serialize_package(release, brief=brief) | notices.serialize_notices(release),
        headers=context.vary_headers(),
    )
    response.headers["Cache-Control"] = routes.NO_CACHE
    if cacheable and release.visibility == PUBLIC:
        # The body of a JSON response is always bytes.
        tag = hashlib.blake2b(response.body, digest_size=16).hexdigest()  # type: ignore[arg-type]
        response.headers.update({"Cache-Control": routes.REVALIDATED, "ETag": routes.etag(tag)})
        client_tags = context.request.if_none_match or ()
        if any(client_tag.value in (tag, "*") for client_tag in client_tags):
            return web.Response(status=304, headers=response.headers)
    return response


async def list_release_channels(context: RequestContext) -> web.Response:
    """List the channels that contain a release, with the time of each promotion."""
    ident, target = context.ident(), context.target()

    def list_memberships(reader: SqliteReader) -> list[dict[str, str]]:
        release = reader.get_package(ident, target)
        if not release:
            return []
        memberships = reader.list_channel_memberships(release.id)
        return [responses.serialize_membership(membership) for membership in memberships]

    return json_response(await context.read(list_memberships), headers=context.vary_headers())


async def upload(context: RequestContext) -> web.Response:
    """Upload a signed package file and publish it in the `unstable` channel."""
    try:
        ident = context.ident()
    except NotFoundError as error:
        raise FormatError(error.thing, error.cause, text="Invalid package identifier") from error
    token = await context.authorize(Scope(Verb.PUBLISH, ident.origin))
    checksum = context.request.query.get("checksum", "").lower()
    if not _CHECKSUM.fullmatch(checksum):
        raise UsageError(
            "query parameter `checksum`", "is not a BLAKE2b-256 checksum (64 hexadecimal digits)"
        )
    parameters = UploadParameters(
        ident=ident,
        target=context.explicit_target(),
        checksum=checksum,
        forced=context.query_flag("forced"),
    )
    content_length = context.request.content_length
    published = await context.depot.publisher.publish(
        parameters, context.stream_body(), by=token, announced=content_length
    )
    path = routes.DOWNLOAD.path(
        **{part: context.path_parameter(part) for part in ("origin", "name", "version", "release")}
    )
    headers = {
        "Location": f"{context.depot.prefix}{path}?target={published.artifact.target}",
        routes.X_CHECKSUM: published.artifact.checksum,
    }
    return web.Response(status=201, text=f"/pkgs/{ident}/download", headers=headers)
