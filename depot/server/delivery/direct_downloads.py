"""Optional offloading of downloads to the object store or to nginx.

A client is redirected to the object store only if it asks for a redirect, because Habitat's client
cannot use one. The signed URL grants access by itself, so it is short-lived
and is issued only for packages that the request may see.

nginx receives the path of a file only if it announces support for X-Accel-Redirect and the depot
has verified the file's hash. The depot serves all other requests, and all small packages, itself.
"""

from __future__ import annotations

import os
import stat
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, BinaryIO, Final

from aiohttp import web

from depot import routes
from depot.server.database.catalog import Package
from depot.server.request import RequestContext
from steadlib import limits

if TYPE_CHECKING:
    from depot.server.storage.objects import ObjectBlobs

# The internal location in nginx (see docs/reference/depot-server.md).
NGINX_LOCATION: Final = "/stead-packages/"
# By convention, nginx sets this request header to the name of the response header that it supports.
SENDFILE_TYPE_HEADER: Final = "X-Sendfile-Type"


async def redirect(
    context: RequestContext, package: Package, objects: ObjectBlobs
) -> web.Response | None:
    """Return a redirect to the object store, or None if the depot must send the file."""
    if not _can_offload(context, package) or not context.query_flag("redirect"):
        return None
    url = await objects.signed_url(package.artifact.checksum)
    return web.Response(
        status=307,
        headers={
            "Location": url,
            "Cache-Control": routes.NO_CACHE,
            routes.X_CHECKSUM: package.artifact.checksum,
        },
    )


def build_nginx_response(
    context: RequestContext, package: Package, blob: BinaryIO, headers: Mapping[str, str]
) -> web.Response | None:
    """Return an X-Accel-Redirect response, or None if nginx cannot send the file.

    nginx builds the final response from these headers, and also handles range requests.
    """
    request = context.request
    checksum = package.artifact.checksum
    # nginx drops the Vary header that stops other proxies from caching the response, so the target
    # must be part of the URL.
    if (
        not _can_offload(context, package)
        or request.headers.get(SENDFILE_TYPE_HEADER) != "X-Accel-Redirect"
        or "target" not in request.query
    ):
        return None
    # nginx reads the file as a member of the depot's Unix group.
    if not os.fstat(blob.fileno()).st_mode & stat.S_IRGRP:
        (context.depot.store.directory / "blobs" / checksum[:2]).chmod(0o750)
        os.fchmod(blob.fileno(), 0o640)
    redirect_headers = {
        "X-Accel-Redirect": f"{NGINX_LOCATION}{checksum[:2]}/{checksum}",
        "Vary": SENDFILE_TYPE_HEADER,
    }
    return web.Response(headers={**headers, **redirect_headers}, content_type=routes.OCTET_STREAM)


def grant_group_access(directory: Path) -> None:
    """Give the depot's Unix group access to the packages but to no other data.

    The nginx user reads the packages as a member of that group.
    """
    for path in directory.iterdir():
        # The catalog's write-ahead log can disappear at any time.
        with suppress(FileNotFoundError):
            if path.name == "blobs":
                path.chmod(0o750)
            else:
                path.chmod(path.stat().st_mode & stat.S_IRWXU)
    directory.chmod(0o710)


def _can_offload(context: RequestContext, package: Package) -> bool:
    return (
        context.depot.direct_downloads
        and context.request.method == "GET"
        and package.artifact.size > limits.SMALL_FILE_MAX
    )
