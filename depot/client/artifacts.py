"""Obtain verified artifacts from the cache, a local directory or a depot.

The whole file is verified with its origin's key from the key cache before anything is decompressed.
If the key is missing, the error suggests the command that downloads it. With `trust_depot_keys`,
the key is instead downloaded, stored and reported.

A corrupt file in the artifact cache is deleted and downloaded again. Files outside the cache are
never modified.

A `Candidate` is a verified artifact file with its metadata, and a record is the depot's description
of a release. This module handles exact releases only. install.py and download_closure.py choose
them.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import Callable, Coroutine, Iterable
from contextlib import suppress
from dataclasses import KW_ONLY, dataclass, field
from pathlib import Path
from typing import Any, Final, Protocol

from msgspec import Struct

from depot.channels import UNSTABLE
from depot.client.api import Depot
from depot.client.local_install import (
    Candidate,
    check_downloaded_revocations,
    open_artifact,
    read_key_name,
)
from depot.client.responses import RemotePackage
from depot.routes import PAGE
from hart.archive.package_format import locate_dependency
from hart.artifact import authorise_key, checksum, read_header
from hart.ident import Ident
from hart.keys.cache import KeyName, PublicSigningKey, parse_key
from hart.target import Target
from steadlib.errors import (
    ErrorCode,
    InputError,
    LimitError,
    NotFoundError,
    SteadError,
    TrustError,
    leaves,
)
from steadlib.limits import DOWNLOAD_PARALLEL, HEADER_LINE_MAX, MIB
from steadlib.spelling import find_nearest_pair

# For artifacts of at least this size, check for the signing key first. The extra request is cheaper
# than a wasted download.
KEY_PRECHECK_MIN_SIZE: Final = 1 * MIB
# The maximum number of packages in one installation. This is three times the largest dependency
# closure in Habitat's core plans.
CLOSURE_MAX: Final = 2000


class Downloading(Struct, frozen=True, kw_only=True):
    """An event that reports download progress in bytes. `total` is None if unknown."""

    ident: Ident
    done: int
    total: int | None


class Downloaded(Struct, frozen=True, kw_only=True):
    ident: Ident
    path: Path


@dataclass(frozen=True, slots=True, kw_only=True)
class DeltaDownloaded:
    """An event for a release downloaded as a delta of `size` bytes from an installed one."""

    ident: Ident
    since: Ident
    size: int


class CacheDropped(Struct, frozen=True, kw_only=True):
    """An event for a corrupt or mismatched file that was deleted from the artifact cache."""

    path: Path
    because: str


class KeyTrusted(Struct, frozen=True, kw_only=True):
    """An event for a missing key that was downloaded from the depot.

    This host now trusts the key, unless `saved_in` is set. In that case, the key was only saved in
    that directory for use on other hosts.
    """

    key: KeyName
    fingerprint: str
    saved_in: Path | None = None


@dataclass(frozen=True, slots=True, kw_only=True)
class Noticed:
    """A warning about an installed package, for example that setuid bits were removed."""

    text: str


ArtifactEvent = Downloading | Downloaded | DeltaDownloaded | CacheDropped | KeyTrusted | Noticed


class KeyMissingError(TrustError):
    """The signing key is missing. The file itself may be valid."""


class Keys(Protocol):
    """The part of a key cache that `Artifacts` uses."""

    @property
    def path(self) -> Path: ...
    def public(self, key: KeyName, /) -> PublicSigningKey:
        """Return a public key, or raise NotFoundError if it is not in the cache."""
        ...

    def store(self, key: PublicSigningKey, /) -> Path: ...


@dataclass(slots=True)
class Artifacts:
    """A source of verified artifacts for one installation or download.

    If `depot` is None, only local files are used.
    """

    depot: Depot | None
    cache: Path
    keys: Keys
    target: str
    on_event: Callable[[ArtifactEvent], None]
    _: KW_ONLY
    trust_depot_keys: bool
    local_dir: Path | None = None  # A directory to search before the cache.
    # Whether the files are for other hosts, in which case this host trusts no new keys.
    is_for_other_hosts: bool = False
    _download_slots: asyncio.Semaphore = field(
        default_factory=lambda: asyncio.Semaphore(DOWNLOAD_PARALLEL), init=False
    )
    _key_lock: asyncio.Lock = field(default_factory=asyncio.Lock, init=False)

    def has_file(self, ident: Ident) -> bool:
        """Return whether a release has a local file, which may still be invalid."""
        name = ident.archive_name(self.target)
        is_local = self.local_dir is not None and locate_dependency(self.local_dir, name).exists()
        return is_local or (self.cache / name).exists()

    async def obtain(self, ident: Ident, record: RemotePackage | None = None) -> Candidate:
        """Return a verified artifact of this exact release, downloading it if necessary."""
        path = self.cache / ident.archive_name(self.target)
        is_last_source = self.depot is None and not path.is_file()
        candidate = await self._find_in_local_dir(ident, is_last_source=is_last_source)
        if candidate is not None:
            return candidate
        if path.is_file():
            try:
                return await self.check(path, ident)
            except (TrustError, InputError) as error:
                if self.depot is None:
                    raise
                # The file may still be valid, so keep it if it matches the depot's checksum.
                if isinstance(error, KeyMissingError):
                    record = record or await self.depot.package(ident, target=self.target)
                    if record is None or record.checksum == await asyncio.to_thread(checksum, path):
                        raise
                path.unlink(missing_ok=True)
                self.on_event(CacheDropped(path=path, because=error.cause))
        return await self._download(ident, record, path)

    async def _download(self, ident: Ident, record: RemotePackage | None, path: Path) -> Candidate:
        """Download a release to `path` in the cache and verify it.

        If `record` is None, fetch the release's record from the depot first.
        """
        if self.depot is None:
            raise NotFoundError(
                f"package {ident}",
                f"is neither installed nor in {self.cache}",
                next="try without --offline",
                package=str(ident),
            )
        record = record or await self.depot.package(ident, target=self.target)
        if record is None:
            if target_error := await build_wrong_target_error(self.depot, ident, self.target):
                raise target_error
            raise NotFoundError(
                f"package {ident}",
                f"not found in {self.depot.url} for {self.target}",
                next=f"stead pkg search {ident.name}",
                package=str(ident),
            )
        await self.require_key(record)
        await self.depot.download_record(
            record,
            into=self.cache,
            progress=lambda done, total, /: self.on_event(
                Downloading(ident=ident, done=done, total=total)
            ),
        )
        self.on_event(Downloaded(ident=ident, path=path))
        return await self.check_download(ident)

    async def require_key(self, record: RemotePackage) -> None:
        """Raise KeyMissingError before a large download if the signing key is missing.

        Other errors are ignored here and left for the download to report.
        """
        if (
            self.trust_depot_keys
            or self.depot is None
            or (record.size or 0) < KEY_PRECHECK_MIN_SIZE
        ):
            return
        try:
            # An artifact's header has at most five lines.
            beginning = await self.depot.beginning(record, 5 * HEADER_LINE_MAX)
            key = read_header(io.BytesIO(beginning), thing=str(record.ident)).key
        except SteadError:
            return
        if self._find_cached_key(key) is None:
            await self._download_key(key)

    async def check_download(self, ident: Ident) -> Candidate:
        """Verify a newly downloaded artifact, and delete it if it is invalid."""
        path = self.cache / ident.archive_name(self.target)
        try:
            return await self.check(path, ident)
        except KeyMissingError:
            raise  # The file may be valid, so keep it until the key is imported.
        except TrustError, InputError:
            path.unlink(missing_ok=True)
            raise

    async def _find_in_local_dir(self, ident: Ident, *, is_last_source: bool) -> Candidate | None:
        """Return the verified artifact from the `local_dir` directory, or None.

        An invalid file is skipped with a warning. If `is_last_source` is true, there is no other
        source to try, so the error is raised instead.
        """
        if self.local_dir is None:
            return None
        path = locate_dependency(self.local_dir, ident.archive_name(self.target))
        if not path.is_file():
            return None
        try:
            return await self.check(path, ident)
        except (TrustError, InputError) as error:
            if is_last_source or isinstance(error, KeyMissingError):
                raise
            self.on_event(Noticed(text=f"{path} {error.cause}; skipping this file"))
            return None

    async def obtain_closure(
        self, first: Candidate, *, is_present: Callable[[Ident], bool]
    ) -> dict[Ident, Candidate]:
        """Return `first` and the verified artifacts of its transitive dependencies.

        Skip the dependencies for which the predicate `is_present` returns True.
        """
        ident = first.metadata.ident
        candidates = {ident: first}
        visited = {ident}
        batch = [first]
        while batch:
            # `tdeps` lists a package's direct and indirect dependencies.
            needed = sorted(
                {dependency for candidate in batch for dependency in candidate.metadata.tdeps}
                - visited,
                key=str,
            )
            visited.update(needed)
            if len(visited) > CLOSURE_MAX:
                raise LimitError(f"package {ident}", f"has more than {CLOSURE_MAX} dependencies")
            missing = [dependency for dependency in needed if not is_present(dependency)]
            batch = await _gather_or_cancel(
                self._obtain_limited(dependency) for dependency in missing
            )
            candidates |= zip(missing, batch, strict=True)
        return candidates

    async def _obtain_limited(self, ident: Ident) -> Candidate:
        async with self._download_slots:
            return await self.obtain(ident)

    async def check(self, path: Path, expected: Ident | None, *, whole: bool = True) -> Candidate:
        """Verify a file and read its metadata, downloading a missing key if that is allowed.

        `expected` is the release that the file must contain, or None to accept any. If `whole` is
        false, the blocks of an archive in Stead's format are not verified until they are read.
        """
        key_name = await asyncio.to_thread(read_key_name, path)
        check_downloaded_revocations(path, key_name)
        if expected is not None:
            authorise_key(key_name, expected)  # The key must belong to the package's origin.
        # The lock keeps concurrent checks from downloading the same key twice.
        async with self._key_lock:
            cached_key = self._find_cached_key(key_name)
            downloaded_key = None if cached_key is not None else await self._download_key(key_name)
            public_key = cached_key or downloaded_key
            assert public_key is not None
            # Store a downloaded key only after the file has been verified with it.
            if downloaded_key is not None:
                candidate = await asyncio.to_thread(
                    open_artifact, path, expected, public_key, self.target, whole=whole
                )
                self._store_trusted_key(downloaded_key)
                return candidate
        return await asyncio.to_thread(
            open_artifact, path, expected, public_key, self.target, whole=whole
        )

    def _find_cached_key(self, key: KeyName) -> PublicSigningKey | None:
        try:
            return self.keys.public(key)
        except NotFoundError:
            return None

    async def trust_key(self, key: KeyName) -> None:
        """Download and store a missing key, or raise KeyMissingError if that is not allowed."""
        self._store_trusted_key(await self._download_key(key))

    def _store_trusted_key(self, key: PublicSigningKey) -> None:
        self.keys.store(key)
        self.on_event(
            KeyTrusted(
                key=key.key,
                fingerprint=key.fingerprint,
                saved_in=self.keys.path if self.is_for_other_hosts else None,
            )
        )

    async def _download_key(self, key: KeyName) -> PublicSigningKey:
        """Download a missing key, or raise KeyMissingError if that is not allowed."""
        if not self.trust_depot_keys or self.depot is None:
            if self.depot is None:
                advice = f"stead origin key import < {key}.pub"
            else:
                advice = (
                    f"run stead origin key download {key.name}, and verify the fingerprint with "
                    "the origin's owner"
                )
            raise KeyMissingError(
                f"public key {key}",
                f"is not in {self.keys.path}, so packages signed with it cannot be installed",
                next=advice,
                error_code=ErrorCode.KEY_NOT_FETCHED if self.depot is not None else "",
                key=str(key),
            )
        subject = f"public key {key}"
        try:
            public_key = parse_key(await self.depot.public_key(key), thing=subject)
        except NotFoundError as error:
            raise KeyMissingError(
                subject,
                f"is neither in {self.keys.path} nor in the depot",
                next=f"get the key from the owner of {key.name}, then run: stead origin key import",
                key=str(key),
            ) from error
        if not isinstance(public_key, PublicSigningKey) or public_key.key != key:
            raise TrustError(
                subject,
                f"the depot sent a different key: {public_key.key}",
                next="do not install the package; contact the depot operator",
                reason="other_key",
            )
        return public_key


async def build_unknown_package_error(
    depot: Depot, requested: Ident, *, target: str, command: str
) -> NotFoundError:
    """Build the error for a package that is not in any channel.

    If possible, the error suggests another version or a similar name.
    """
    family = requested.family
    if target_error := await build_wrong_target_error(depot, requested, target):
        return target_error
    if (
        requested != family
        and (newest := await depot.latest(family, channel=UNSTABLE, target=target)) is not None
    ):
        cause = f"not found in {depot.url}; the latest release is {newest.ident}"
        next_command = f"stead pkg {command} {newest.ident}"
    elif similar_name := find_nearest_pair(
        str(family),
        {*await depot.names(family.origin), *await find_similar_names(depot, family)},
        "/",
    ):
        cause = f"not found in {depot.url}; did you mean {similar_name}?"
        next_command = f"stead pkg {command} {similar_name}"
    else:
        cause = f"not found in {depot.url} for {target}"
        next_command = f"search for part of the name: stead pkg search {family.name[:3]}"
    return NotFoundError(
        f"package {requested}", cause, next=next_command, channels={}, package=str(requested)
    )


async def build_wrong_target_error(
    depot: Depot, requested: Ident, target: str
) -> NotFoundError | None:
    """Return an error that lists the other targets for which the depot has a package.

    Return None if there are no such targets.
    """
    others = [other for other in Target if other != target]
    records = await asyncio.gather(
        *(depot.latest(requested, channel=UNSTABLE, target=other) for other in others)
    )
    names = ", ".join(
        other for other, record in zip(others, records, strict=True) if record is not None
    )
    if not names:
        return None
    cause = f"is available in {depot.url} for {names}, but not for {target}"
    return NotFoundError(
        f"package {requested}",
        cause,
        next=f"build it: stead pkg build --target {target}",
        channels={},
        package=str(requested),
    )


async def find_similar_names(depot: Depot, family: Ident) -> list[str]:
    """Return the packages with a similar name, from any origin."""
    with suppress(SteadError):
        return [str(ident.family) for ident in await depot.search(family.name, limit=PAGE)]
    return []


async def build_not_in_channel_error(
    depot: Depot, requested: Ident, *, channel: str, target: str, command: str
) -> NotFoundError:
    """Build the error for a package missing from a channel, listing where it is available."""
    other_channels = await depot.channels_with(requested, target=target)
    if not other_channels:
        return await build_unknown_package_error(depot, requested, target=target, command=command)
    channel_list = ", ".join(f"{name} ({head.ident})" for name, head in other_channels)
    first_channel, _ = other_channels[0]
    return NotFoundError(
        f"package {requested}",
        f"is not in channel {channel}; available in {channel_list}",
        next=f"stead pkg {command} {requested} --channel {first_channel}",
        channels={name: str(head.ident) for name, head in other_channels},
        package=str(requested),
    )


async def _gather_or_cancel(jobs: Iterable[Coroutine[Any, Any, Candidate]]) -> list[Candidate]:
    """Run jobs concurrently and return their results in order.

    The first exception cancels the other jobs and is raised without an exception group.
    """
    try:
        async with asyncio.TaskGroup() as group:
            tasks = [group.create_task(job) for job in jobs]
    except BaseExceptionGroup as failed:
        raise next(leaves(failed)) from None
    return [task.result() for task in tasks]
