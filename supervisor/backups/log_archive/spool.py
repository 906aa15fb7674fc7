"""The directory into which pg_receivewal writes, and from which the log is saved.

The archiver and a restore both save the spool, so the restore also gets the last commits if the
archiver is not running. They hold the spool's lock while they use its chain.

The *log* is PostgreSQL's write-ahead log, and the *receiver* is pg_receivewal. The spool's segments
are saved together as one *piece*, again and again, until that is full and they are deleted. The
*chain*, in `chain.json`, records how far this unbroken stream is received (`mark`) and `saved`. A
*reading* is the server's report of its own position and of the receiver's.
"""

from __future__ import annotations

import fcntl
import os
import re
import shutil
import socket
import time
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from functools import partial
from pathlib import Path
from typing import Final

import msgspec
from msgspec.structs import replace

from steadlib.errors import NotFoundError, ServiceError, UnavailableError
from steadlib.files import make_dirs, write_atomic
from supervisor.backups import log_rules
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.log_archive import server_access
from supervisor.backups.log_archive.repository import LogRepository
from supervisor.backups.log_catalog import LogEntry, parse_identity
from supervisor.backups.log_rules import SEGMENT_SIZE, Chain, Reading
from supervisor.backups.log_timelines import name_segment
from supervisor.backups.programs import ProgramRunner

SPOOL_DIR: Final = "spool"  # In a data set's private directory.
SEGMENT_FILE: Final = re.compile(r"[0-9A-F]{24}(\.partial)?")
CATCH_UP_S: Final = 4.0
CATCH_UP_POLL_S: Final = 0.3


class Spool:
    def __init__(self, directory: Path) -> None:
        self.directory = directory
        self.segments_dir = directory / "segments"
        self._chain_file = directory / "chain.json"
        make_dirs(self.segments_dir, mode=0o700)

    @property
    def allowance(self) -> int:
        return log_rules.compute_allowance(shutil.disk_usage(self.directory).total)

    @property
    def is_piece_full(self) -> bool:
        return log_rules.is_piece_full(len(self.list_segments()), self.allowance)

    @contextmanager
    def lock(self) -> Iterator[None]:
        with (self.directory / "lock").open("w") as file:
            fcntl.flock(file, fcntl.LOCK_EX)
            yield

    def read_chain(self) -> Chain | None:
        with suppress(FileNotFoundError, msgspec.DecodeError):
            return msgspec.json.decode(self._chain_file.read_bytes(), type=Chain)
        return None

    def write_chain(self, chain: Chain) -> Chain:
        write_atomic(self._chain_file, msgspec.json.encode(chain), mode=0o600)
        return chain

    def begin(self, chain: Chain, former: LogEntry | None = None) -> Chain:
        """Empty the spool. Have the receiver begin with the last segment of a `former` piece."""
        for path in self.segments_dir.iterdir():
            path.unlink()
        if former is not None:
            _, timeline = parse_identity(former.identity)
            (self.segments_dir / f"{name_segment(timeline, former.last)}.partial").touch(0o600)
            chain = replace(chain, follows=former.chain)
        return self.write_chain(chain)

    def list_segments(self) -> list[Path]:
        paths = self.segments_dir.iterdir()
        return sorted(path for path in paths if SEGMENT_FILE.fullmatch(path.name))

    def record(self, chain: Chain, reading: Reading) -> Chain:
        """Store the receiver's progress. It syncs only complete segments, so sync the last one."""
        for path in self.list_segments()[-1:]:
            with suppress(FileNotFoundError), path.open("rb") as file:
                os.fdatasync(file)
        return self.write_chain(chain.with_reading(reading))

    def catch_up(self, chain: Chain, client: ProgramRunner) -> Chain:
        """Wait briefly until the receiver, if it is connected, has all commits up to now."""
        deadline = time.monotonic() + CATCH_UP_S
        with suppress(ServiceError):
            first = reading = server_access.read_position(client, chain.id)
            while chain.is_continued_by(reading) and reading.received:
                chain = self.record(chain, reading)
                if chain.mark.at >= first.mark.at or time.monotonic() > deadline:
                    break
                time.sleep(CATCH_UP_POLL_S)
                reading = server_access.read_position(client, chain.id)
        return chain

    def save(self, chain: Chain, repository: LogRepository) -> Chain:
        """Save the spool as a piece, and begin the next piece if this one is full."""
        with self._link_segments() as links:
            if not links:
                return chain
            version = f"{links[-1].name} {links[-1].stat().st_mtime_ns}"
            is_final = log_rules.is_piece_full(len(links), self.allowance)
            if (version, chain.mark) == (chain.saved_version, chain.saved) and not is_final:
                return chain
            entry = replace(
                build_entry(chain, log_rules.parse_segment_number(links[0].name)),
                last=log_rules.parse_segment_number(links[-1].name),
            )
            # On the spool's own disk, saving frees more space than it takes.
            device = self.directory.stat().st_dev
            is_apart = any(path.stat().st_dev != device for path in repository.directories)
            guard = DiskGuard(*repository.directories, is_strict=is_apart)
            save = partial(repository.save_piece, entry, links[0].parent, guard, is_final=is_final)
            try:
                saved_id = save(parent=chain.saved_id)
            except NotFoundError:  # The repository is new, or has been deleted.
                chain = self.write_chain(replace(chain, base=None))
                repository.restic.create()
                saved_id = save()
            except UnavailableError:
                if not chain.saved_id:
                    raise
                chain = self.write_chain(replace(chain, saved_id=""))  # It may have been removed.
                saved_id = save()
        # The last segment stays, because it tells the receiver where to resume.
        for link in links[:-1] if is_final else ():
            for name in (link.name, f"{link.name}.partial"):  # A timeline ends with a partial one.
                (self.segments_dir / name).unlink(missing_ok=True)
        chain = replace(chain, saved=chain.mark, saved_version=version, saved_id=saved_id)
        return self.write_chain(chain)

    @contextmanager
    def _link_segments(self) -> Iterator[list[Path]]:
        """Link the segments under their final names, because the receiver renames them.

        The timeline's history is saved with them, so that a standby on an earlier one can follow.
        """
        directory = self.directory / "piece"
        shutil.rmtree(directory, ignore_errors=True)
        directory.mkdir()
        try:
            # A listing can miss a file that is being renamed, but two listings cannot.
            names = {path.stem for path in (*self.list_segments(), *self.list_segments())}
            for name in sorted(names):
                link = directory / name
                try:
                    link.hardlink_to(self.segments_dir / f"{name}.partial")
                except FileNotFoundError:
                    link.hardlink_to(self.segments_dir / name)
                if link.stat().st_size != SEGMENT_SIZE:  # The receiver is still allocating it.
                    link.unlink()
                    break
            links = sorted(directory.iterdir())
            for path in self.segments_dir.glob("*.history"):
                (directory / path.name).hardlink_to(path)
            yield links
        finally:
            shutil.rmtree(directory)


def build_entry(chain: Chain, first: int) -> LogEntry:
    return LogEntry(
        chain=chain.id,
        generation=chain.generation,
        at=chain.mark.at,
        lsn=chain.mark.lsn,
        first=first,
        release=chain.server.release,
        host=socket.gethostname(),
        identity=chain.identity,
        follows=chain.follows,
    )
