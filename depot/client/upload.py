"""Publish artifacts together with their dependencies and public keys.

The origin's public key is uploaded first, then any missing dependencies, and then the package, so
that every published package can be installed. Dependencies are taken from the artifact's directory
or the artifact cache.

A package can exist locally in two archive formats, Habitat's and Stead's. Both are then uploaded,
starting with Habitat's. Its attestations follow, which the public names in this module call
"evidence". The promotion comes last, because hosts may select the release as soon as it is in their
channel.

Every artifact is verified before it is sent, and files that the depot already has are skipped.
Uploading an existing release with different contents raises ConflictError.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from dataclasses import KW_ONLY, dataclass, field, replace
from pathlib import Path

from depot.client.advice import apply_or_approve
from depot.client.api import Depot, UnreadFormatError, Uploaded
from depot.client.local_install import Candidate, open_artifact, read_key_name
from hart.archive.package_format import PackageFormat, format_of, locate_dependency, other_format
from hart.artifact import checksum
from hart.evidence.bundle import merge, of_artifact
from hart.ident import Ident
from hart.keys.cache import KeyCache, KeyName
from steadlib.errors import ConflictError, DeniedError, NotFoundError
from steadlib.limits import DOWNLOAD_PARALLEL


@dataclass(frozen=True, slots=True, kw_only=True)
class KeyUploaded:
    key: KeyName


@dataclass(frozen=True, slots=True, kw_only=True)
class Sending:
    """An event that reports upload progress in bytes."""

    ident: Ident
    done: int
    total: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Published:
    """The result of publishing a package.

    `channel` is the channel to which it was promoted, if any. `uploaded` describes the file in the
    first of its `formats`.
    """

    uploaded: Uploaded
    channel: str | None
    formats: tuple[PackageFormat, ...] = (PackageFormat.HABITAT,)
    evidence: bool = False  # Whether the depot received new attestations for the package.
    # A description of the outstanding approvals, if the promotion is still pending.
    waits: str = ""


@dataclass(frozen=True, slots=True, kw_only=True)
class FormatSkipped:
    """An event for a package uploaded only in Habitat's format.

    It is emitted when the depot cannot read Stead's format.
    """

    ident: Ident


@dataclass(frozen=True, slots=True, kw_only=True)
class EvidenceSkipped:
    """An event for attestations that were skipped because the depot cannot store them.

    This applies to Habitat's Builder.
    """

    ident: Ident


Event = KeyUploaded | Sending | Published | FormatSkipped | EvidenceSkipped
type Watch = Callable[[Event], None]


@dataclass(frozen=True, slots=True)
class VerifiedFile:
    """A verified artifact, with its signing key and format.

    `candidate` holds the artifact's path and metadata.
    """

    key: KeyName
    candidate: Candidate
    format: PackageFormat


@dataclass(slots=True)
class Publisher:
    """An uploader of artifacts.

    `places` lists the directories to search for dependencies, and `channel` is the channel to
    promote to, if any. `force` uploads even the files that the depot has, which repairs damaged
    copies. `watch` is called with each progress event.
    """

    depot: Depot
    keys: KeyCache
    places: Sequence[Path]
    _: KW_ONLY
    channel: str | None
    force: bool
    watch: Watch
    _uploaded_keys: set[KeyName] = field(default_factory=set, init=False)

    async def publish(self, artifact: Path) -> list[Published]:
        """Upload an artifact's missing dependencies and then the artifact itself.

        Return the published packages in upload order.
        """
        files = await self._verify_all_formats(artifact, ident=None)
        metadata = files[0].candidate.metadata
        target = str(metadata.target)
        missing = await self._find_missing(metadata.tdeps, target)
        # Locate every dependency before uploading any of them. `tdeps` lists a package before its
        # own dependencies, so upload in reverse order.
        dependencies = [
            (ident, self._find_dependency_file(ident, target, artifact))
            for ident in reversed(missing)
        ]
        published = []
        for ident, path in dependencies:
            published.append(
                await self._publish_release(await self._verify_all_formats(path, ident))
            )
        return [*published, await self._publish_release(files)]

    async def _verify_all_formats(self, artifact: Path, ident: Ident | None) -> list[VerifiedFile]:
        """Verify an artifact and its counterpart in the other format, if there is one.

        Return the verified files, with Habitat's format first.
        """
        first = await self._verify(artifact, ident)
        files = {first.format: first}
        for format_ in PackageFormat:
            if format_ not in files and (other := other_format(artifact, format_)).is_file():
                files[format_] = await self._verify(other, first.candidate.metadata.ident)
        return [files[format_] for format_ in PackageFormat if format_ in files]

    async def _verify(self, path: Path, ident: Ident | None) -> VerifiedFile:
        """Verify an artifact with its origin's key, and check that it is `ident` if given."""
        name = await asyncio.to_thread(read_key_name, path)
        key = self.keys.public(name)
        candidate = await asyncio.to_thread(
            open_artifact, path, expected=None, key=key, target=None
        )
        if ident is not None and candidate.metadata.ident != ident:
            raise ConflictError(
                str(path),
                f"contains {candidate.metadata.ident}, not {ident}",
                next="remove or rename the file",
            )
        return VerifiedFile(name, candidate, format_of(path))

    async def _find_missing(self, idents: Sequence[Ident], target: str) -> list[Ident]:
        """Return the packages that the depot does not have, preserving their order."""
        slots = asyncio.Semaphore(DOWNLOAD_PARALLEL)

        async def is_absent(ident: Ident) -> bool:
            async with slots:
                return await self.depot.package(ident, target=target) is None

        results = await asyncio.gather(*(is_absent(ident) for ident in idents))
        return [ident for ident, is_missing in zip(idents, results, strict=True) if is_missing]

    def _find_dependency_file(self, ident: Ident, target: str, artifact: Path) -> Path:
        name = ident.archive_name(target)
        for directory in (artifact.parent, *self.places):
            if (path := locate_dependency(directory, name)).is_file():
                return path
        raise NotFoundError(
            f"dependency {ident} of {artifact}",
            "is not in the depot, in the artifact's directory or in "
            f"{', '.join(map(str, self.places))}",
            next=f"copy {name} into the artifact's directory, or upload it first",
        )

    async def _publish_release(self, files: Sequence[VerifiedFile]) -> Published:
        """Upload a release in all its formats, then promote it."""
        uploads: dict[PackageFormat, Uploaded] = {}
        metadata = files[0].candidate.metadata
        for file in files:
            try:
                uploads[file.format] = await self._upload(file)
            except UnreadFormatError:
                if not uploads:
                    raise
                self.watch(FormatSkipped(ident=metadata.ident))
        has_new_attestations = await self._send_attestations(files)
        pending_approvals = await self._promote(metadata.ident, str(metadata.target))
        first = next(iter(uploads.values()))
        is_new = any(upload.new for upload in uploads.values())
        published = Published(
            uploaded=replace(first, new=is_new),
            channel=None if pending_approvals else self.channel,
            formats=tuple(uploads),
            evidence=has_new_attestations,
            waits=pending_approvals,
        )
        self.watch(published)
        return published

    async def _promote(self, ident: Ident, target: str) -> str:
        """Promote a release to the configured channel, if there is one.

        Return a description of the outstanding approvals, or an empty string if there are none.
        """
        if self.channel is None:
            return ""
        try:
            promotion = self.depot.publish_in(ident, self.channel, target)
            return await apply_or_approve(promotion)
        except (DeniedError, ConflictError) as error:
            error.cause += f"; {ident} was published to channel unstable"
            raise

    async def _send_attestations(self, files: Sequence[VerifiedFile]) -> bool:
        """Upload the attestations stored next to the artifact, unless the depot has them.

        Return whether the depot received any new ones.
        """
        candidate = files[0].candidate
        ident = candidate.metadata.ident
        target = str(candidate.metadata.target)
        data = await asyncio.to_thread(of_artifact, candidate.path)
        if data is None:  # There is no attestation file next to the artifact.
            return False
        remote_data = await self.depot.evidence(ident, target)
        if remote_data is not None:
            merged = merge(remote_data, data, thing=f"attestation bundle of {ident}")
            if merged == remote_data:
                return False
        stored = await self.depot.send_evidence(ident, target, data)
        if not stored:
            self.watch(EvidenceSkipped(ident=ident))
        return stored

    async def _upload(self, file: VerifiedFile) -> Uploaded:
        """Upload the public key and then the file, skipping a file that the depot has."""
        if file.key not in self._uploaded_keys:
            is_new_key = await self._upload_key(file.key)
            self._uploaded_keys.add(file.key)
            if is_new_key:
                self.watch(KeyUploaded(key=file.key))
        path = file.candidate.path
        ident = file.candidate.metadata.ident
        target = str(file.candidate.metadata.target)
        digest = await asyncio.to_thread(checksum, path)
        record = await self.depot.package(ident, target=target, checksum=digest)
        if record is not None and record.checksum == digest and not self.force:
            return Uploaded(ident=ident, target=target, checksum=digest, new=False)
        if record is not None and record.checksum != digest and file.format is PackageFormat.STEAD:
            # The lookup asked for this file's checksum. A depot that supports Stead's format would
            # have returned either this file's record or none. This depot ignored the checksum and
            # described another file, so it supports only Habitat's format.
            raise UnreadFormatError(f"upload of {ident}", path)

        def progress(done: int, total: int | None, /) -> None:
            self.watch(Sending(ident=ident, done=done, total=total))

        return await self.depot.send(
            path, ident, target, digest, force=self.force, progress=progress
        )

    async def _upload_key(self, key: KeyName) -> bool:
        """Upload a public key. Return False if the depot already has it.

        Raise NotFoundError if the origin does not exist, even if the depot reports that as a
        permission error.
        """
        try:
            return await self.depot.upload_public_key(self.keys.public(key).text())
        except (NotFoundError, DeniedError) as error:
            try:
                await self.depot.origin(key.name)
            except NotFoundError:
                raise NotFoundError(
                    f"origin {key.name}",
                    f"does not exist in {self.depot.url}",
                    next=f"stead origin create {key.name}, then upload again",
                ) from error
            if (
                isinstance(error, DeniedError)
                and error.data.get("status") == 403
                and key not in await self.depot.public_keys(key.name)
            ):
                error.next = (
                    f"have an administrator of {key.name} add the key once: "
                    f"stead origin key upload --pubfile {key}.pub"
                )
            raise
