"""The HTTP handler that serves a patch from a release the client already has."""

from __future__ import annotations

import asyncio

from aiohttp import web
from aiohttp.abc import AbstractStreamWriter

from depot import routes
from depot.server.database.catalog import PUBLIC
from depot.server.delivery.patches import PatchCache
from depot.server.request import RequestContext
from hart.artifact import BLOCK_FORMAT
from hart.ident import Ident
from steadlib import limits
from steadlib.errors import FormatError, NotFoundError, UsageError

PATCHES = web.AppKey("patches", PatchCache)


async def download_patch(context: RequestContext) -> web.StreamResponse:
    """Download a patch that turns the release `since` into this release."""
    ident, target = context.ident(), context.target()
    since = _parse_since(context)
    new_release = context.require_published(
        await context.read_inline(lambda reader: reader.get_package(ident, target))
    )
    old_release = context.require_published(
        await context.read_inline(lambda reader: reader.get_package(since, target))
    )
    # Patches exist only between files in Stead's block format.
    old_file, new_file = old_release.get_file(BLOCK_FORMAT), new_release.get_file(BLOCK_FORMAT)
    patch = None
    if old_file and new_file:
        patch_cache = context.request.app[PATCHES]
        patch = await patch_cache.get_or_generate(old_file.checksum, new_file.checksum)
    if patch is None:
        raise NotFoundError(
            f"update from {since} to {ident}",
            "is not smaller than the package",
            next=f"stead pkg download {ident}",
        )
    cache_control = (
        routes.CACHE_YEAR
        if old_release.visibility == new_release.visibility == PUBLIC
        else routes.NO_CACHE
    )
    response = _SentOnceResponse(
        patch, headers={"Content-Type": routes.OCTET_STREAM, "Cache-Control": cache_control}
    )
    async with asyncio.timeout(
        limits.DOWNLOAD_GRACE_S + new_release.artifact.size / limits.SERVER_DOWNLOAD_RATE_MIN
    ):
        await response.prepare(context.request)
    return response


class _SentOnceResponse(web.FileResponse):
    """A file that its handler sends. aiohttp would send it again after the handler returns."""

    async def prepare(self, request: web.BaseRequest) -> AbstractStreamWriter | None:
        return None if self.prepared else await super().prepare(request)


def _parse_since(context: RequestContext) -> Ident:
    """Parse the `since` parameter, a VERSION/RELEASE of the requested package.

    Raise UsageError (400) if it is invalid.
    """
    ident = context.ident()
    text = context.request.query.get("since", "")
    try:
        return Ident.parse_full(f"{ident.family}/{text}")
    except FormatError:
        raise UsageError("query parameter `since`", "is not VERSION/RELEASE") from None
