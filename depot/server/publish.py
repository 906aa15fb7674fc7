"""Verification and publication of uploaded artifacts.

A release can be published in two package formats, Habitat's and Stead's own, with one file for
each. A stored file is called a blob, and the catalog is the depot's database.
After the caller has checked the account's permission, an upload goes through these steps:

1. Reject the file if it is already published.
2. Write the body to a staged file while hashing it, enforcing the size limit and the disk
   reserve. Detect the package format from the first bytes, and reject the upload if the
   release already has a file in that format.
3. Compare the checksum with the one in the URL.
4. Verify the signature with the origin's public key before unpacking anything.
5. Check that IDENT and TARGET match the URL and that the package type matches earlier
   releases. If the release exists in the other format, check that the contents are identical.
6. Store the blob durably (see blobs.py).
7. In one transaction, add the package to the catalog and to `unstable` and write an audit
   entry. Then respond with 201.

An interruption between steps 6 and 7 leaves an orphaned blob, which is removed after a day.

A published release never changes. A second upload gets 409 along with the stored checksum, which
the client can compare with its own. A `forced` upload replaces a damaged blob, and fails with 422
`ds:up:4` unless it has the original bytes. The `ds:up:N` error texts come from Habitat Builder.

The files of both formats must have identical contents. Otherwise, a token that may publish but not
promote could add a different second file to a release that is already in a stable channel, and so
change what hosts install.

The HTTP handler is in packages.py.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable
from functools import partial
from typing import BinaryIO, Final
from weakref import WeakValueDictionary

from msgspec import Struct

from depot.server.access import StoredToken
from depot.server.database import permissions
from depot.server.database.catalog import ArtifactMetadata, Package, PackageFile
from depot.server.database.sqlite_writer import SqliteWriter
from depot.server.storage.blobs import StagedFile
from depot.server.storage.interfaces import Blobs
from depot.server.storage.removal import check_not_removed
from depot.server.store import Store
from depot.threads import run_to_completion
from hart.archive.comparison import difference
from hart.archive.extract import Members, open_archive
from hart.archive.members import DEFAULT
from hart.artifact import BLOCK_FORMAT, FORMAT, Header, authorise_key, read_header, verify
from hart.ident import Ident
from hart.keys.cache import KeyName, PublicSigningKey, parse_key
from hart.metafiles import Metadata
from hart.package import read_metadata
from hart.target import Target
from steadlib import limits
from steadlib.errors import (
    ConflictError,
    FormatError,
    InputError,
    LimitError,
    StorageError,
    TrustError,
    UnavailableError,
)

# The Retry-After delay at the upload limit. Some active uploads should have finished by then.
UPLOAD_RETRY_AFTER_S: Final = 10


class UploadParameters(Struct, frozen=True, kw_only=True):
    """The parameters in an upload's URL.

    `checksum` is the lowercase hex BLAKE2b-256 of the body. If `target` is None, the artifact's own
    target is used.
    """

    ident: Ident
    target: Target | None
    checksum: str
    forced: bool = False


# Validation, without I/O.


def build_rejection(subject: str, cause: str, text: str) -> InputError:
    """Build a 422 error. `text` is the response body for Habitat's client."""
    return InputError(subject, cause, text=text, status=422)


def check_not_published(
    upload: UploadParameters, existing: Package | None, published_file: PackageFile | None
) -> None:
    """Raise ConflictError if the file is already published and the upload is not forced."""
    if existing is not None and published_file is not None and not upload.forced:
        raise ConflictError(
            f"{existing.ident} for {existing.artifact.target}",
            "is already published",
            checksum=published_file.checksum,
        )


def check_checksum(
    upload: UploadParameters, published_file: PackageFile | None, checksum: str
) -> None:
    """Check the body's checksum against the URL and, in a repair, the published file."""
    if checksum != upload.checksum:
        raise build_rejection(
            f"upload of {upload.ident}",
            f"has checksum {checksum}, not {upload.checksum}",
            "ds:up:3",
        )
    if published_file is not None and published_file.checksum != checksum:
        raise build_rejection(
            f"upload of {upload.ident}",
            f"is published with checksum {published_file.checksum}",
            "ds:up:4",
        )


def build_artifact_metadata(
    upload: UploadParameters,
    key: KeyName,
    metadata: Metadata,
    *,
    checksum: str,
    size: int,
    earlier_type: str | None,
) -> ArtifactMetadata:
    """Build the catalog record for a verified artifact.

    Raise InputError if the artifact contradicts the URL or the type of earlier releases.
    """
    if metadata.ident != upload.ident:
        raise build_rejection(
            f"upload of {upload.ident}", f"contains {metadata.ident} instead", "ds:up:6"
        )
    if upload.target is not None and metadata.target != upload.target:
        raise build_rejection(
            f"upload of {upload.ident}", f"is for {metadata.target}, not {upload.target}", "ds:up:1"
        )
    package_type = "Native" if metadata.package_type.strip().lower() == "native" else "Standard"
    if earlier_type is not None and earlier_type != package_type:
        text = (
            f"{upload.ident.family} is of type {earlier_type}, but this release is of type "
            f"{package_type}"
        )
        raise build_rejection(f"upload of {upload.ident}", text, text)
    return ArtifactMetadata(
        ident=upload.ident,
        target=str(metadata.target),
        checksum=checksum,
        size=size,
        key_name=str(key),
        package_type=package_type,
        is_a_service=metadata.is_service,
        deps=tuple(map(str, metadata.deps)),
        tdeps=tuple(map(str, metadata.tdeps)),
        build_deps=tuple(map(str, metadata.build_deps)),
        build_tdeps=tuple(map(str, metadata.build_tdeps)),
        exposes=metadata.exposes,
        manifest=metadata.manifest,
        config=metadata.default_config,
    )


# Receiving and storing uploads.


class UploadReceiver:
    """The component that publishes uploads to a store.

    Concurrent uploads of the same release are verified in parallel but stored one at a time.
    """

    def __init__(self, store: Store, max_bytes: int) -> None:
        self._store = store
        self._max_bytes = max_bytes
        self._active_uploads = 0
        self._locks: WeakValueDictionary[Ident, asyncio.Lock] = WeakValueDictionary()

    async def publish(
        self,
        upload: UploadParameters,
        body: AsyncIterator[bytes],
        *,
        by: StoredToken,
        announced: int | None,
    ) -> Package:
        """Publish an artifact, and return the package once it is stored durably.

        `by` is the uploader's token, and `announced` is the request's Content-Length, if any.
        """
        existing = await self._check_parameters(upload, announced)
        if self._active_uploads >= limits.CONCURRENT_UPLOADS_MAX:
            cause = f"has reached its limit of {limits.CONCURRENT_UPLOADS_MAX} concurrent uploads"
            raise UnavailableError(
                "this depot", cause, next="try again later", retry_after_s=UPLOAD_RETRY_AFTER_S
            )
        self._active_uploads += 1
        try:
            staged = await self._in_thread(self._store.blobs.stage)
            try:
                await self._receive(upload, existing, staged, body)
                check_checksum(upload, published_file=None, checksum=staged.checksum())
                header, metadata = await self._verify(upload, staged)
                return await self._store_package(upload, staged, header, metadata, by)
            finally:
                staged.discard()
        except StorageError as error:
            self._store.record_failure(error)
            raise
        finally:
            self._active_uploads -= 1

    async def _check_parameters(
        self, upload: UploadParameters, content_length: int | None
    ) -> Package | None:
        """Reject the upload early if possible, and return the release if it is already known."""
        self._store.catalog.check_writable()
        if content_length is not None and content_length > self._max_bytes:
            raise LimitError(f"upload of {upload.ident}", f"is larger than {self._max_bytes} bytes")
        if upload.target is None:
            return None
        target = upload.target
        existing = await self._store.read(lambda reader: reader.get_package(upload.ident, target))
        check_not_published(
            upload, existing, existing.find_file(upload.checksum) if existing else None
        )
        return existing

    async def _receive(
        self,
        upload: UploadParameters,
        existing: Package | None,
        staged: StagedFile,
        body: AsyncIterator[bytes],
    ) -> None:
        async for block in body:
            if not staged.size:  # The first block reveals the package format.
                format_ = BLOCK_FORMAT if block.startswith(BLOCK_FORMAT.encode()) else FORMAT
                check_not_published(
                    upload, existing, existing.get_file(format_) if existing else None
                )
            if staged.size + len(block) > self._max_bytes:
                raise LimitError("this upload", f"is larger than {self._max_bytes} bytes")
            await self._in_thread(partial(staged.write, block))

    async def _verify(
        self, upload: UploadParameters, staged: StagedFile
    ) -> tuple[Header, Metadata]:
        subject = f"upload of {upload.ident}"
        header = await self._in_thread(lambda: _read_staged_header(staged, subject))
        key_name = header.key
        authorise_key(key_name, upload.ident)
        text = await self._store.read(
            lambda reader: reader.get_public_key(key_name.name, key_name.revision)
        )
        if text is None:
            advice = f"stead origin key upload {key_name.name}"
            raise TrustError(
                subject,
                f"is signed with key {key_name}, which is not uploaded for origin {key_name.name}",
                next=advice,
            )
        key = parse_key(text)
        assert isinstance(key, PublicSigningKey), key_name
        return header, await self._in_thread(lambda: _read_verified_metadata(staged, key, subject))

    async def _store_package(
        self,
        upload: UploadParameters,
        staged: StagedFile,
        header: Header,
        metadata: Metadata,
        token: StoredToken,
    ) -> Package:
        """Store the blob and add the package to the catalog (steps 6 and 7).

        The lock prevents concurrent uploads of one release from leaving orphaned blobs.
        """
        lock = self._locks.setdefault(upload.ident, asyncio.Lock())
        async with lock:
            ident = upload.ident
            target = str(metadata.target)
            checksum = staged.checksum()
            format_ = header.format
            earlier_type = await self._store.read(
                lambda reader: reader.package_type(ident.origin, ident.name)
            )
            artifact = build_artifact_metadata(
                upload,
                header.key,
                metadata,
                checksum=checksum,
                size=staged.size,
                earlier_type=earlier_type,
            )
            existing = await self._store.read(lambda reader: reader.get_package(ident, target))
            published_file = existing.get_file(format_) if existing else None
            check_not_published(upload, existing, published_file)
            check_checksum(upload, published_file, checksum)
            is_repair = published_file is not None
            if existing is not None and not is_repair:  # The release exists in the other format.
                await self._in_thread(
                    lambda: _check_same_contents(staged, self._store.blobs, existing)
                )
            await self._in_thread(lambda: self._store.blobs.store_staged(staged, repair=is_repair))

            def commit(writer: SqliteWriter) -> Package:
                permissions.recheck_grants(writer.reader, token)
                check_not_removed(writer, self._store.blobs, checksum)
                _check_concurrent_upload(
                    writer, upload, artifact, format_, was_absent=existing is None
                )
                return _add_to_catalog(writer, artifact, format_, token)

            return await self._store.write(commit, by=token.account)

    async def _in_thread[T](self, work: Callable[[], T]) -> T:
        """Run `work` in a thread, and wait for it to finish even if the task is cancelled.

        The staged file must not be discarded while the thread is using it.
        """
        return await run_to_completion(work, self._store.publish_executor)


def _check_concurrent_upload(
    writer: SqliteWriter,
    upload: UploadParameters,
    artifact: ArtifactMetadata,
    format_: str,
    *,
    was_absent: bool,
) -> None:
    """Repeat the checks in the transaction, as another server may have published the release.

    `was_absent` says that the release did not exist at the first check. If it now exists in the
    other format, the contents of the two files have not been compared, so the client must retry.
    """
    current = writer.reader.get_package(artifact.ident, artifact.target)
    published_file = current.get_file(format_) if current else None
    check_not_published(upload, current, published_file)
    check_checksum(upload, published_file, artifact.checksum)
    if was_absent and current is not None and published_file is None:
        raise UnavailableError(
            str(artifact.ident),
            "was published concurrently in the other package format",
            next="try again",
            retry_after_s=1,
        )


def _add_to_catalog(
    writer: SqliteWriter, artifact: ArtifactMetadata, format_: str, token: StoredToken
) -> Package:
    """Record the upload as a new release, as a release's second format or as a repair."""
    existing = writer.reader.get_package(artifact.ident, artifact.target)
    if existing is None:
        return writer.add_package(artifact, token.account_id, format_)
    if existing.get_file(format_) is None:
        return writer.add_file(existing, artifact, format_)
    writer.record_repair(existing, artifact.checksum)
    return existing


def _check_same_contents(staged: StagedFile, blobs: Blobs, existing: Package) -> None:
    """Raise ConflictError if the upload's contents differ from the other format's."""
    published_checksum = existing.artifact.checksum
    with staged.open() as uploaded, blobs.open(published_checksum) as published:
        published_archive = _open_members(published, f"published file of {existing.ident}")
        uploaded_archive = _open_members(uploaded, f"upload of {existing.ident}")
        if mismatch := difference(published_archive, uploaded_archive, existing.ident):
            cause = (
                f"is already published in the other package format with a different {mismatch}; "
                "releases are immutable"
            )
            raise ConflictError(
                f"{existing.ident} for {existing.artifact.target}",
                cause,
                checksum=published_checksum,
            )


def _open_members(stream: BinaryIO, subject: str) -> Members:
    read_header(stream, thing=subject)
    return open_archive(stream, DEFAULT, thing=subject)


def _read_staged_header(staged: StagedFile, subject: str) -> Header:
    with staged.open() as stream:
        try:
            return read_header(stream, thing=subject)
        except FormatError as error:
            raise build_rejection(subject, error.cause, "ds:up:0") from error


def _read_verified_metadata(staged: StagedFile, key: PublicSigningKey, subject: str) -> Metadata:
    """Verify the whole file, then read its metadata."""
    with staged.open() as stream:
        verify(stream, lambda _name: key, thing=subject)
        return read_metadata(stream, thing=subject)
