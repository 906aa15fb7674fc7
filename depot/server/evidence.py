"""Storage and HTTP handlers for package attestations (SBOM and provenance).

A package's attestations are stored in one file, named after one of the package's checksums. Only
documents with a valid signature from the package's origin are accepted, and they are never removed.
The format is defined in hart/evidence.
"""

from __future__ import annotations

import asyncio
import hashlib
from typing import Final

from aiohttp import web

from depot import routes
from depot.server.access import Scope, StoredToken, Verb
from depot.server.database.catalog import Package
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.database.trust_records import load_origin_keys
from depot.server.request import RequestContext
from depot.server.storage.interfaces import Blobs, get_attestation_path
from hart.artifact import BLOCK_FORMAT, FORMAT
from hart.evidence import bundle
from hart.evidence.envelope import Trust
from hart.ident import Ident
from steadlib import limits
from steadlib.errors import NotFoundError


class AttestationFiles:
    """The attestation files, which are stored in `evidence/` next to the packages."""

    def __init__(self, blobs: Blobs) -> None:
        self._blobs = blobs

    def read(self, checksums: list[str]) -> bytes | None:
        """Return the attestations stored under any of the checksums. This call blocks."""
        for checksum in checksums:
            data = self._blobs.read_document(get_attestation_path(checksum))
            if data is not None:
                return data
        return None

    def add(self, checksums: list[str], data: bytes, *, thing: str) -> str | None:
        """Merge new attestations into the package's file, and return the file's digest.

        Return None if all of them were already stored. `thing` names the attestations in error
        messages. Call this only inside a catalog write transaction, which serializes updates.
        """
        checksum = checksums[0]  # A new file is named after the first checksum.
        existing = None
        for candidate in checksums:
            existing = self._blobs.read_document(get_attestation_path(candidate))
            if existing is not None:
                checksum = candidate
                break
        merged = bundle.merge(existing or b"", data, thing=thing)
        if merged == existing:
            return None
        self._blobs.write_document(get_attestation_path(checksum), merged)
        return hashlib.blake2b(merged, digest_size=32).hexdigest()


ATTESTATION_FILES: Final = web.AppKey("evidence", AttestationFiles)


async def get_attestations(context: RequestContext) -> web.Response:
    """Return all attestations of a package."""
    package = await _get_package(context)
    files = context.request.app[ATTESTATION_FILES]
    data = await asyncio.to_thread(files.read, get_checksums(package))
    if data is None:
        raise NotFoundError(f"attestations of {package.ident}", "none have been uploaded")
    headers = {"Cache-Control": routes.NO_CACHE} | context.vary_headers()
    return web.Response(body=data, content_type=bundle.MEDIA_TYPE, headers=headers)


async def upload_attestations(context: RequestContext) -> web.Response:
    """Add attestations to a package.

    The status is 201, or 200 if all of them were already stored.
    """
    ident = context.ident()
    token = await context.authorize(Scope(Verb.PUBLISH, ident.origin))
    package = await _get_package(context)
    async with context.read_large_body(limits.ATTESTATIONS_MAX) as data:
        added = await _verify_and_store(context, token, package, data)
    return web.Response(status=201 if added else 200)


async def _verify_and_store(
    context: RequestContext, token: StoredToken, package: Package, data: bytes
) -> bool:
    """Verify and store attestations. Return False if none of them were new."""
    ident = package.ident
    subject = f"attestations of {ident}"
    keys = await context.read(lambda reader: load_origin_keys(reader, ident.origin))
    checksums = get_checksums(package)

    files = context.request.app[ATTESTATION_FILES]
    digests: set[str] = set()

    def store_attestations(writer: SqliteWriter) -> None:
        if digest := files.add(checksums, data, thing=subject):
            digests.add(digest)
        # The set outlives the transaction, so the audit entry is still written if the transaction
        # is retried after a lost connection.
        for added_digest in digests:
            writer.record_attestations(package, added_digest)

    package_digests = [(bundle.BLAKE2B, checksum) for checksum in checksums]
    await asyncio.to_thread(
        lambda: bundle.verify(data, ident, package_digests, keys, thing=subject)
    )
    await context.write(store_attestations, token)
    return bool(digests)


async def _get_package(context: RequestContext) -> Package:
    ident, target = context.ident(), context.target()
    return context.require_published(
        await context.read(lambda reader: reader.get_package(ident, target))
    )


def get_checksums(package: Package) -> list[str]:
    """Return the checksums of the package's published files, one per format."""
    return [
        file.checksum for file in map(package.get_file, (FORMAT, BLOCK_FORMAT)) if file is not None
    ]


def verify_attestations(files: AttestationFiles, keys: Trust, ident: str, checksum: str) -> bool:
    """Return whether a package has attestations, for `stead depot verify`.

    Raise TrustError if the attestations are invalid.
    """
    data = files.read([checksum])
    if data is not None:
        bundle.verify(data, Ident.parse(ident), [(bundle.BLAKE2B, checksum)], keys, thing=ident)
    return data is not None
