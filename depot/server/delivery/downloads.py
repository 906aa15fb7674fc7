"""The HTTP handler for package downloads, with ranges, ETags and checksum verification.

A blob is a stored package file, named after its checksum. The first full download of a blob is
hashed while it is sent. The last block is sent only if the hash matches, and otherwise the
connection is aborted. For the next hour, unless the file changes, downloads skip hashing and use
sendfile or nginx. Range responses are not hashed, since the client verifies the complete file.

Clients below the minimum transfer rate are disconnected. Conditional and range requests follow
sections 13 and 14 of RFC 9110.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
import re
from collections import OrderedDict
from collections.abc import Callable
from contextlib import aclosing
from typing import TYPE_CHECKING, BinaryIO

from aiohttp import web

from depot import routes
from depot.server.database.catalog import Package
from depot.server.delivery import direct_downloads
from depot.server.log import log
from depot.server.request import RequestContext
from depot.server.storage.interfaces import Blobs
from depot.threads import run_to_completion
from steadlib import limits
from steadlib.errors import NotFoundError, SteadError

if TYPE_CHECKING:
    from depot.server.storage.objects import ObjectBlobs

# `bytes=0-499`, `bytes=500-` (from an offset to the end) or `bytes=-500` (the last 500 bytes).
_RANGE = re.compile(r"bytes=(?P<first>[0-9]{0,18})-(?P<last>[0-9]{0,18})")


def parse_range(header: str | None, size: int) -> range | None:
    """Return the byte range that a Range header requests, or None for the whole file.

    An empty range means that the request is unsatisfiable (416). Malformed headers, other units and
    multiple ranges are ignored, as RFC 9110 allows.
    """
    match = _RANGE.fullmatch(header or "")
    if match is None:
        return None
    first, last = match["first"], match["last"]
    if not first and not last:
        return None
    if not first:
        return range(max(size - int(last), 0), size)
    start = int(first)
    stop = int(last) + 1 if last else size
    if last and stop <= start:
        return None
    return range(start, min(stop, size)) if start < size else range(0)


class VerifiedBlobs:
    """A cache of the blobs that were verified in the last hour and have not changed since."""

    def __init__(self, clock: Callable[[], float]) -> None:
        self._clock = clock
        # Each checksum's file identity (inode, mtime, size) and the time of its verification.
        self._files: OrderedDict[str, tuple[tuple[int, int, int], float]] = OrderedDict()

    def is_verified(self, checksum: str, file_stat: os.stat_result) -> bool:
        identity, verified_at = self._files.get(checksum, ((0, 0, 0), 0.0))
        return (
            identity == _get_file_identity(file_stat)
            and self._clock() - verified_at < limits.BLOB_REVERIFY_S
        )

    def add(self, checksum: str, file_stat: os.stat_result) -> None:
        self._files[checksum] = (_get_file_identity(file_stat), self._clock())
        self._files.move_to_end(checksum)
        if len(self._files) > limits.VERIFIED_BLOBS_MAX:
            self._files.popitem(last=False)


def _get_file_identity(file_stat: os.stat_result) -> tuple[int, int, int]:
    return file_stat.st_ino, file_stat.st_mtime_ns, file_stat.st_size


VERIFIED_BLOBS = web.AppKey("proven", VerifiedBlobs)


async def download(context: RequestContext) -> web.StreamResponse:
    """Download a release's package file, or a byte range of it."""
    package = await _find_package(context)
    client_tags = context.request.if_none_match or ()
    if any(tag.value in (package.artifact.checksum, "*") for tag in client_tags):
        return web.Response(status=304, headers=_build_headers(context, package))
    if (object_store := context.depot.store.object_blobs) is not None:
        redirect = await direct_downloads.redirect(context, package, object_store)
        return redirect or await _send_from_object_store(context, package, object_store)
    if context.request.method == "GET" and "Range" not in context.request.headers:
        small_response = _build_small_response(context, package)
        if small_response is not None:
            return small_response
    blob = context.depot.store.blobs.open(package.artifact.checksum)
    try:
        verified_blobs = context.request.app[VERIFIED_BLOBS]
        if verified_blobs.is_verified(package.artifact.checksum, os.fstat(blob.fileno())):
            response = direct_downloads.build_nginx_response(
                context, package, blob, _build_headers(context, package)
            )
            if response is not None:
                return response
        return await _send_local_blob(context, package, blob)
    finally:
        blob.close()


async def _find_package(context: RequestContext) -> Package:
    ident, target = context.ident(), context.target()
    package = await context.read_inline(
        lambda reader: reader.include_hidden().get_package(ident, target)
    )
    return context.select_file(package)


def _build_small_response(context: RequestContext, package: Package) -> web.Response | None:
    """Return an in-memory response for a small, intact file, or None otherwise."""
    if package.artifact.size > limits.SMALL_FILE_MAX:
        return None
    data = _read_small(
        context.depot.store.blobs,
        context.request.app[VERIFIED_BLOBS],
        package.artifact.checksum,
        package.artifact.size,
    )
    if data is None:
        return None
    return web.Response(
        body=data, content_type=routes.OCTET_STREAM, headers=_build_headers(context, package)
    )


def _read_small(
    blobs: Blobs, verified_blobs: VerifiedBlobs, checksum: str, size: int
) -> bytes | None:
    """Read and verify a whole blob.

    Return None if it is missing or damaged, leaving the streaming path to report the error.
    """
    try:
        blob = blobs.open(checksum)
    except SteadError:
        return None
    with blob:
        file_stat = os.fstat(blob.fileno())
        data = blob.read(size + 1)  # The extra byte reveals a file that is too long.
    if len(data) != size:
        return None
    if not verified_blobs.is_verified(checksum, file_stat):
        if hashlib.blake2b(data, digest_size=32).hexdigest() != checksum:
            return None
        verified_blobs.add(checksum, file_stat)
    return data


def _build_headers(context: RequestContext, package: Package) -> dict[str, str]:
    name = package.ident.archive_name(package.artifact.target)
    quoted = re.sub(r'["\\]', "_", name)  # Quotes and backslashes would break the header.
    return {
        "Content-Disposition": f'attachment; filename="{quoted}"',
        routes.X_FILENAME: name,
        routes.X_CHECKSUM: package.artifact.checksum,
        "ETag": routes.etag(package.artifact.checksum),
        "Cache-Control": context.cache_control(package),
        "Accept-Ranges": "bytes",
    } | context.vary_headers()


async def _send_local_blob(
    context: RequestContext, package: Package, blob: BinaryIO
) -> web.StreamResponse:
    request = context.request
    full_range = range(package.artifact.size)
    file_stat = os.fstat(blob.fileno())
    if file_stat.st_size != len(full_range):
        log(
            "blob.damaged",
            checksum=package.artifact.checksum,
            size=file_stat.st_size,
            expected=len(full_range),
        )
        raise NotFoundError(f"blob {package.artifact.checksum}", "is damaged", status=500)
    response, byte_range = _start_response(context, package)
    if not byte_range:
        return response
    await response.prepare(request)
    verified = request.app[VERIFIED_BLOBS]
    async with asyncio.timeout(
        limits.DOWNLOAD_GRACE_S + len(byte_range) / limits.SERVER_DOWNLOAD_RATE_MIN
    ):
        if byte_range != full_range or verified.is_verified(package.artifact.checksum, file_stat):
            await _send_range(request, blob, byte_range)
        elif await _send_and_verify(response, blob, package.artifact.checksum):
            verified.add(package.artifact.checksum, file_stat)
        else:
            log("blob.damaged", checksum=package.artifact.checksum, package=str(package.ident))
            if request.transport is not None:
                request.transport.abort()  # Every client reports a truncated body as an error.
            return response
        await response.write_eof()
    return response


def _start_response(context: RequestContext, package: Package) -> tuple[web.StreamResponse, range]:
    """Return a response with its headers set, and the byte range to send as its body.

    The range is empty for a HEAD request or an unsatisfiable Range header.
    """
    request = context.request
    size = package.artifact.size
    etag = routes.etag(package.artifact.checksum)
    # Ranges apply only to GET requests (RFC 9110, section 14.2).
    requested_range = (
        parse_range(request.headers.get("Range"), size) if request.method == "GET" else None
    )
    if requested_range is not None and request.headers.get("If-Range", etag) != etag:
        requested_range = None  # The client has part of a different file, so send the whole file.
    if requested_range is not None and not requested_range:  # The range is unsatisfiable.
        return web.Response(status=416, headers={"Content-Range": f"bytes */{size}"}), range(0)
    byte_range = range(size) if requested_range is None else requested_range
    response = web.StreamResponse(
        status=200 if requested_range is None else 206, headers=_build_headers(context, package)
    )
    response.content_type = routes.OCTET_STREAM
    response.content_length = len(byte_range)
    if requested_range is not None:
        response.headers["Content-Range"] = f"bytes {byte_range.start}-{byte_range.stop - 1}/{size}"
    if request.method != "GET":
        return response, range(0)
    return response, byte_range


async def _send_from_object_store(
    context: RequestContext, package: Package, object_store: ObjectBlobs
) -> web.StreamResponse:
    """Stream a package from the object store.

    In a full download, the last block is sent only if the hash matches.
    """
    checksum = package.artifact.checksum
    digest = hashlib.blake2b(digest_size=32)
    pending_block = b""
    response, byte_range = _start_response(context, package)
    if not byte_range:
        return response
    blocks = object_store.stream(checksum, byte_range)
    async with (
        asyncio.timeout(
            limits.DOWNLOAD_GRACE_S + len(byte_range) / limits.SERVER_DOWNLOAD_RATE_MIN
        ),
        aclosing(blocks),
    ):
        async for block in blocks:
            if pending_block:
                await response.write(pending_block)
            else:
                # Delay the headers until the first block arrives, so that an earlier object store
                # failure can still produce an error status.
                await response.prepare(context.request)
            digest.update(block)
            pending_block = block
        if len(byte_range) == package.artifact.size and digest.hexdigest() != checksum:
            log("blob.damaged", checksum=checksum, package=str(package.ident))
            if context.request.transport is not None:
                # Every client reports a truncated body as an error.
                context.request.transport.abort()
            return response
        await response.write(pending_block)
        await response.write_eof()
    return response


async def _send_range(request: web.Request, blob: BinaryIO, byte_range: range) -> None:
    transport = request.transport
    if transport is None or transport.is_closing():
        raise ConnectionResetError("the client has disconnected")
    if (sent := _send_without_blocking(transport, blob, byte_range)) < len(byte_range):
        await asyncio.get_running_loop().sendfile(
            transport, blob, byte_range.start + sent, len(byte_range) - sent
        )


def _send_without_blocking(transport: asyncio.Transport, file: BinaryIO, byte_range: range) -> int:
    """Send as much as the socket accepts without blocking, and return the byte count.

    The event loop's `sendfile` cannot do this, because it always waits for the client.
    """
    # Buffered data must be sent first, and `os.sendfile` cannot encrypt data for TLS.
    if transport.get_write_buffer_size() or transport.get_extra_info("sslcontext"):
        return 0
    try:
        return os.sendfile(
            transport.get_extra_info("socket").fileno(),
            file.fileno(),
            byte_range.start,
            len(byte_range),
        )
    except BlockingIOError:
        return 0


async def _send_and_verify(response: web.StreamResponse, blob: BinaryIO, checksum: str) -> bool:
    """Send a blob while hashing it, and return whether the hash matches.

    If the hash does not match, the last block is withheld.
    """
    digest = hashlib.blake2b(digest_size=32)

    def read_block() -> bytes:
        block = blob.read(limits.COPY_CHUNK_SIZE)
        digest.update(block)
        return block

    pending_block = await run_to_completion(read_block)
    while block := await run_to_completion(read_block):
        await response.write(pending_block)
        pending_block = block
    if digest.hexdigest() != checksum:
        return False
    await response.write(pending_block)
    return True
