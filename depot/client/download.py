"""Download one artifact, with resumption, size limits and checksum verification.

- The file receives its final name only if its BLAKE2b-256 checksum matches the package record. The
  depot never chooses the file name.
- No more than the declared length, or DOWNLOAD_MAX, is written to disk.
- A transfer that is too slow is aborted.
- A partial download is resumed, and is deleted if the checksum turns out to be wrong.

The caller supplies the function that makes the HTTP request (see `Opens`). The signature is
verified later, in `hart/artifact.py`.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import AbstractAsyncContextManager
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from depot.client.part_file import PartFile
from depot.client.retry import is_too_slow
from depot.threads import run_to_completion
from hart.artifact import checksum as checksum_of
from steadlib.cli.console import Progress
from steadlib.errors import LimitError, StorageError, TrustError, UnavailableError
from steadlib.files import make_dirs
from steadlib.limits import COPY_CHUNK_SIZE, DOWNLOAD_RATE_MIN, DOWNLOAD_WINDOW_S, GIB

# The size of the largest artifact that a depot accepts. This keeps an incorrect length from filling
# the disk.
DOWNLOAD_MAX: Final = 8 * GIB
# How long to wait for another process that is downloading the same file. This allows for a large
# file on a slow link.
DOWNLOAD_LOCK_S: Final = 3600.0
# The delay between attempts to lock a partial download that another process holds.
LOCK_POLL_S = 0.1


@dataclass(frozen=True, slots=True, kw_only=True)
class WantedArtifact:
    """The file to download, as described by its package record.

    `thing` identifies the download in error messages. `size` is None if unknown.
    """

    thing: str
    name: str
    checksum: str
    size: int | None


@dataclass(frozen=True, slots=True, kw_only=True)
class Body:
    """An open response body that starts at byte `offset` of the file.

    `length` is the declared number of bytes in the body, or None if there is no declared length.
    """

    offset: int
    length: int | None
    blocks: AsyncIterator[bytes]


@dataclass(frozen=True, slots=True, kw_only=True)
class DownloadLimits:
    """The limits that apply to a download.

    `size` is the maximum size in bytes, and `rate_min` is the minimum rate in bytes per second over
    `window_s`. `lock_s` is the timeout for locking the partial file.
    """

    size: int = DOWNLOAD_MAX
    rate_min: float = DOWNLOAD_RATE_MIN
    window_s: float = DOWNLOAD_WINDOW_S
    lock_s: float = DOWNLOAD_LOCK_S


# A function that opens the response body at an offset. The depot may start at 0 instead.
Opens = Callable[[int], AbstractAsyncContextManager[Body]]
# A function that either waits before a retry or raises the error. Its second argument says whether
# the failed attempt made progress.
Waits = Callable[[UnavailableError, bool], Awaitable[None]]


async def download(
    wanted: WantedArtifact,
    into: Path,
    opens: Opens,
    wait: Waits,
    progress: Progress,
    *,
    caps: DownloadLimits,
) -> Path:
    """Download an artifact and return its path once it is completely written to disk.

    Skip the download if the file already exists with the correct checksum.

    `opens` makes the HTTP request, `wait` delays a retry, and `caps` holds the download limits.
    """
    make_dirs(into)
    part_file = await _lock_part_file(wanted, into, caps)
    try:
        if await run_to_completion(lambda: _is_downloaded(part_file.target, wanted.checksum)):
            part_file.discard()
            return part_file.target
        await run_to_completion(part_file.resume)
        while not await _attempt_download(part_file, wanted, opens, progress, caps, wait):
            pass
        return await run_to_completion(part_file.finish)
    except BaseException as error:
        if part_file.size == 0 or isinstance(error, StorageError | TrustError | LimitError):
            # Corrupt data cannot be resumed, and on a full disk the space should be freed.
            part_file.discard()
        raise
    finally:
        part_file.close()


async def _lock_part_file(artifact: WantedArtifact, into: Path, limits: DownloadLimits) -> PartFile:
    """Lock the partial file, waiting for any other process that is downloading it."""
    clock = asyncio.get_running_loop().time
    deadline = clock() + limits.lock_s
    while (part_file := PartFile.acquire(into, artifact.name)) is None:
        if clock() > deadline:
            raise UnavailableError(
                artifact.thing,
                f"another process has been downloading this file for more than {limits.lock_s:g} s",
                next=f"find the process: fuser {into / artifact.name}",
            )
        await asyncio.sleep(LOCK_POLL_S)
    return part_file


def _is_downloaded(path: Path, checksum: str) -> bool:
    return path.is_file() and checksum_of(path) == checksum


async def _attempt_download(
    part_file: PartFile,
    artifact: WantedArtifact,
    open_body: Opens,
    progress: Progress,
    limits: DownloadLimits,
    wait: Waits,
) -> bool:
    """Make one download attempt and return whether the file is complete.

    If the result is False, the caller should retry, and any retry delay has already passed. Errors
    that cannot be retried are raised.
    """
    initial_size = part_file.size
    if artifact.size is not None and initial_size > artifact.size:
        part_file.restart()
        initial_size = 0
    # An earlier run finished the download but stopped before renaming the file.
    if initial_size and part_file.checksum == artifact.checksum:
        return True
    try:
        resumed = await _receive(part_file, artifact, open_body, progress, limits)
    except UnavailableError as error:
        if error.data.get("restart"):  # The partial download is longer than the depot's file.
            part_file.restart()
        has_progressed = part_file.size - initial_size >= COPY_CHUNK_SIZE
        await wait(error, has_progressed)
        return False
    if part_file.checksum == artifact.checksum:
        return True
    # The bytes from the earlier attempt may be corrupt, so start again from the beginning.
    if resumed:
        part_file.restart()
        return False
    raise TrustError(
        artifact.thing,
        "the checksum does not match the depot's record",
        next="do not install the package; ask the depot operator to run `stead depot verify`",
        expected=artifact.checksum,
        got=part_file.checksum,
    )


async def _receive(
    part_file: PartFile,
    artifact: WantedArtifact,
    open_body: Opens,
    progress: Progress,
    limits: DownloadLimits,
) -> bool:
    """Append the missing bytes and return whether an earlier attempt's data was kept."""
    # Report progress now, because the depot may take minutes to send the first byte.
    progress(part_file.size, artifact.size)
    async with open_body(part_file.size) as body:
        if body.offset != part_file.size:
            part_file.restart()
        if body.offset not in (0, part_file.size):
            raise UnavailableError(
                artifact.thing, "the depot returned a different byte range than requested"
            )
        is_resumed = part_file.size > 0
        total = _check_total_size(artifact, body, limits)
        max_size = limits.size if total is None else total
        progress(part_file.size, total)
        async for block in bounded(body, max_size, limits, thing=artifact.thing):
            part_file.write(block)
            progress(part_file.size, total)
        if total is not None and part_file.size < total:
            raise UnavailableError(
                artifact.thing, f"the connection closed after {part_file.size} of {total} bytes"
            )
    return is_resumed


async def bounded(
    body: Body, cap: int, caps: DownloadLimits, *, thing: str
) -> AsyncIterator[bytes]:
    """Yield the blocks of a response while enforcing the size and rate limits.

    Raise LimitError if the file exceeds `cap` bytes, and UnavailableError if the transfer is too
    slow.
    """
    clock = asyncio.get_running_loop().time
    started = clock()
    received = 0
    async for block in body.blocks:
        received += len(block)
        if body.offset + received > cap:
            raise LimitError(
                thing, f"the depot sent more than {cap} bytes", next="do not install the package"
            )
        yield block
        if is_too_slow(received, clock() - started, rate_min=caps.rate_min, window_s=caps.window_s):
            raise UnavailableError(
                thing,
                f"the download is slower than {caps.rate_min:g} bytes per second",
                reason="too_slow",
            )


def _check_total_size(artifact: WantedArtifact, body: Body, limits: DownloadLimits) -> int | None:
    """Return the declared size of the whole file, or None if it is unknown.

    Raise TrustError if the size contradicts the package record, and LimitError if it exceeds the
    limit.
    """
    total = artifact.size if body.length is None else body.offset + body.length
    if total is None:
        return None
    if artifact.size is not None and total != artifact.size:
        raise TrustError(
            artifact.thing,
            f"size mismatch: the depot's record says {artifact.size} bytes, but the response has "
            f"{total}",
            next="do not install the package",
            reason="wrong_size",
        )
    if total > limits.size:
        raise LimitError(
            artifact.thing, f"is {total} bytes, which exceeds the limit of {limits.size}"
        )
    return total
