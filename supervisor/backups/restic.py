"""A wrapper around restic, which provides encryption, deduplication, and SFTP and S3 access.

restic calls a backup a snapshot. Stead tags each one with a sequence number, which orders backups
even if a clock was wrong, with the host that wrote it, and with the generation of its data.
`backups` is the alias of the SFTP server in the project's `ssh_config`.
"""

from __future__ import annotations

import json
import os
import re
import tempfile
import time
from collections.abc import Iterable, Iterator, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field, replace
from datetime import datetime
from itertools import batched
from pathlib import Path
from typing import IO, Any, Final

from steadlib.errors import DeniedError, NotFoundError, SteadError, StorageError, UnavailableError
from steadlib.files import make_dirs
from steadlib.linux.program import ProgramResult
from steadlib.polling import poll_until
from supervisor.backups.disk_guard import DiskGuard
from supervisor.backups.programs import run_guarded
from supervisor.backups.snapshots import Snapshot, sort_snapshots
from supervisor.base import clock
from supervisor.model.backups.backup_state import REPAIR_ADVICE

EXIT_INCOMPLETE: Final = 3
EXIT_NO_REPOSITORY: Final = 10  # Added in restic 0.17.
EXIT_LOCKED: Final = 11  # Added in restic 0.17.
EXIT_WRONG_KEY: Final = 12  # Added in restic 0.17.1.
# Without a timeout, restic retries an unreachable bucket for many minutes.
QUERY_TIMEOUT_S: Final = 90.0
# Another host may be backing up to a shared repository, or pruning it.
LOCK_WAIT_S: Final = 3600.0
LOCK_POLL_S: Final = 5.0
SEQUENCE_TAG: Final = "sequence="
WRITER_TAG: Final = "writer="
GENERATION_TAG: Final = "generation="
STARTED_TAG: Final = "started="
OWNER_TAG: Final = "owner="
CHECKPOINT_TAG: Final = "checkpoint="
INCOMPLETE_TAG: Final = "incomplete"
NEEDS_LOG_TAG: Final = "needs-log"
SCHEDULED_TAG: Final = "scheduled"
INTERIM_TAG: Final = "interim"
SELINUX_LABEL: Final = "security.selinux"
COPIES_DIR: Final = "copies"  # The directory in a backup that has its settings and dumps.
# The prefix with which restic echoes all ssh output, including login banners.
SSH_PREFIX: Final = "subprocess ssh:"
PATTERNS_MAX: Final = 2000  # With an average of 1000 bytes, they fit into one command line.
DETAIL_MAX: Final = 300  # The maximum length of the output that an error message quotes.


@dataclass(frozen=True, slots=True, kw_only=True)
class Repository:
    """A restic repository.

    `project_dir` is the project's directory on this host. `credentials` holds the environment
    variables that give access to a bucket. If `owner` is set, other hosts save their own data in
    the same repository, and only this owner's backups are listed.
    """

    program: Path
    address: str
    password: str
    project_dir: Path
    credentials: Mapping[str, str] = field(default_factory=dict)
    owner: str = ""
    _restic_ids: dict[str, str] = field(default_factory=dict, init=False, compare=False)
    _paths: dict[str, list[str]] = field(default_factory=dict, init=False, compare=False)

    def run(
        self,
        *args: str,
        guard: DiskGuard | None = None,
        deadline_s: float | None = None,
        **streams: Any,
    ) -> ProgramResult:
        """Run a restic command.

        Raise NotFoundError if the repository does not exist, or DeniedError if the key is wrong.
        """
        options = [
            "-o",
            f"sftp.command=ssh -F {self.project_dir}/ssh_config backups -s sftp",
            f"--cache-dir={self.project_dir}/cache",
        ]
        env = {
            "PATH": os.environ["PATH"],
            "RESTIC_REPOSITORY": self.address,
            "RESTIC_PASSWORD": self.password,
            **self.credentials,
        }
        if self.owner and args[0] != "snapshots":  # Another host's prune would look like damage.
            args = tuple(argument for argument in args if argument != "--no-lock")
        for _ in poll_until(time.monotonic() + LOCK_WAIT_S, LOCK_POLL_S):
            result = run_guarded(
                [str(self.program), *options, *args],
                env=env,
                guard=guard,
                timeout_s=deadline_s,
                **streams,
            )
            if not (self.owner and is_locked(result)):
                break
        is_incomplete_backup = args[0] == "backup" and result.code == EXIT_INCOMPLETE
        if not result.ok and not is_incomplete_backup:
            location = self.address.replace("sftp:backups:", "")
            raise classify_failure(f"backups in {location}", result)
        return result

    def list_snapshots(self) -> list[Snapshot]:
        """Return all backups, from oldest to newest."""
        result = self.run("snapshots", "--json", "--no-lock", deadline_s=QUERY_TIMEOUT_S)
        rows = json.loads(result.output) or []
        snapshots = sort_snapshots(map(read_snapshot, rows), clock.wall())
        self._restic_ids.update({snapshot.id: snapshot.restic_id for snapshot in snapshots})
        self._paths.update({row["short_id"]: row["paths"] for row in rows})
        return [snapshot for snapshot in snapshots if self.owner in ("", snapshot.owner)]

    def find_saved_dir(self, snapshot: Snapshot) -> Path:
        """Return the private directory of the host that has made a listed backup."""
        return self._find_saved_dir(snapshot.restic_id)

    def locate_copies(self, backup_id: str) -> Path:
        """Return the path of a backup's settings and dumps, or raise NotFoundError."""
        if not self._paths:
            self.list_snapshots()
        if (restic_id := self.resolve(backup_id)) not in self._paths:
            raise NotFoundError(f"backup {backup_id}", "does not exist any more")
        return self._find_saved_dir(restic_id) / COPIES_DIR

    def _find_saved_dir(self, restic_id: str) -> Path:
        paths = map(Path, self._paths[restic_id])
        return next(path.parent for path in paths if path.name == COPIES_DIR)

    def has_path(self, snapshot: Snapshot, path: Path) -> bool:
        """Return whether a path is one of those that were saved in a listed backup."""
        return str(path) in self._paths[snapshot.restic_id]

    def has_data_directory(self, snapshot: Snapshot) -> bool:
        """Return whether a listed backup has files of a service, and not only dumps."""
        saved_dir = self.find_saved_dir(snapshot)
        return any(Path(path).parent != saved_dir for path in self._paths[snapshot.restic_id])

    def resolve(self, backup_id: str) -> str:
        """Return restic's name for a backup, which differs from its ID if it is a copy."""
        if self.is_local and any(Path(self.address, "snapshots").glob(f"{backup_id}*")):
            return backup_id
        if backup_id not in self._restic_ids:
            self.list_snapshots()
        return self._restic_ids.get(backup_id, backup_id)

    @property
    def is_local(self) -> bool:
        return self.address.startswith("/")

    def unlock(self) -> None:
        """Remove the stale locks of programs that were killed."""
        if not self.is_local or any(Path(self.address, "locks").glob("*")):
            self.run("unlock")

    def discard_unfinished(self) -> None:
        """Free the space that an interrupted backup or copy has used, if possible."""
        with suppress(SteadError):
            self.unlock()
            self.run("prune", "--quiet", "--max-repack-size=0")

    def create(self) -> None:
        """Create the repository if it does not exist."""
        try:
            self.list_snapshots()
        except NotFoundError:
            if self.owner and self.is_local:
                self._create_atomically()
            else:
                self.run("init", deadline_s=QUERY_TIMEOUT_S)

    def _create_atomically(self) -> None:
        """Create a directory's repository. Two hosts at once would overwrite each other's keys."""
        path = Path(self.address)
        make_dirs(path.parent, mode=0o700)
        with tempfile.TemporaryDirectory(prefix=".new-", dir=path.parent) as directory:
            draft = Path(directory, path.name)
            replace(self, address=str(draft)).run("init", deadline_s=QUERY_TIMEOUT_S)
            try:
                draft.rename(path)
            except OSError:
                if not (path / "config").exists():
                    raise

    def save(
        self,
        host: str,
        paths: Sequence[Path],
        *,
        writer: str,
        generation: int,
        exclude: Iterable[Path],
        guard: DiskGuard,
        tags: Iterable[str] = (),
        last_sequence: int = 0,
    ) -> list[str]:
        """Create a backup and return the files that exist but could not be read.

        `last_sequence` is the number of the previous backup, which may be in another repository.
        """
        sequence = max([last_sequence, *(item.sequence for item in self.list_snapshots())]) + 1
        options = [
            f"--host={host}",
            f"--tag={SEQUENCE_TAG}{sequence},{WRITER_TAG}{writer}",
            f"--tag={GENERATION_TAG}{generation}",
            *(f"--tag={tag}" for tag in tags),
            *(f"--exclude={escape_pattern(path)}" for path in exclude),
        ]
        try:
            result = self.run(
                "backup", "--quiet", "--json", *options, *map(str, paths), guard=guard
            )
        except StorageError:
            self.discard_unfinished()
            raise
        # restic reports each file that it could not read as an `item` on stderr.
        items = {str(message.get("item", "")) for message in read_json_lines(result.error_output)}
        # Ignore files that the running service has deleted in the meantime.
        return sorted(item for item in items if not has_vanished(item))

    def mark_newest_incomplete(self) -> None:
        self.mark_incomplete(self.list_snapshots()[-1])

    def mark_incomplete(self, snapshot: Snapshot) -> None:
        self.run("tag", "--quiet", f"--add={INCOMPLETE_TAG}", snapshot.restic_id)
        self._restic_ids.clear()

    def download(self, snapshot: str, path: Path, target: Path, guard: DiskGuard) -> Path:
        """Restore one path of a backup under `target`, verify it and return its path."""
        self._restore(snapshot, [escape_pattern(path)], target, guard)
        if not (restored := target / path.relative_to("/")).exists():
            raise NotFoundError(
                f"backup {snapshot}", f"does not contain {path}", next="choose another backup"
            )
        return restored

    def write_listing(self, snapshot: str, path: Path, output: IO[bytes], guard: DiskGuard) -> None:
        """Write a line of JSON for each entry under a path of a backup."""
        options = ["--json", "--recursive", "--no-cache", "--no-lock"]
        self.run("ls", *options, self.resolve(snapshot), str(path), guard=guard, stdout=output)

    def download_files(
        self, snapshot: str, paths: Iterable[Path], target: Path, guard: DiskGuard
    ) -> None:
        """Restore and verify files from a listing, with their parents, under `target`.

        A listing replaces the bytes of a name that are not UTF-8, so each matches any character.
        """
        patterns = (
            escape_pattern(path).replace("\N{REPLACEMENT CHARACTER}", "?") for path in paths
        )
        for batch in batched(patterns, PATTERNS_MAX, strict=False):
            self._restore(snapshot, batch, target, guard)

    def _restore(
        self, snapshot: str, patterns: Sequence[str], target: Path, guard: DiskGuard
    ) -> None:
        # The cache could hide corruption in the repository, or retain corrupt data after a repair.
        options = ["--no-cache", "--no-lock", "--verify", *list_label_options(target)]
        self.run(
            "restore",
            *options,
            f"--target={target}",
            *(f"--include={pattern}" for pattern in patterns),
            self.resolve(snapshot),
            guard=guard,
        )

    def check(self, *options: str) -> None:
        """Raise UnavailableError if a file that some backup needs is missing or truncated."""
        try:
            # The check ignores the cache, which could hide damage.
            self.run("check", "--no-lock", *options)
        except UnavailableError as error:
            error.cause = f"failed restic's check: {error.cause}"
            error.next = REPAIR_ADVICE
            raise

    def remove(self, backup_ids: Sequence[str], *, is_full: bool = False) -> None:
        """Delete backups. On a full disk, do not repack, which writes before it deletes."""
        options = ["--max-repack-size=0"] if is_full else []
        self.run("forget", "--quiet", "--prune", *options, *map(self.resolve, backup_ids))


def list_label_options(target: Path) -> list[str]:
    """Return the options with which a restore leaves the SELinux labels to the host.

    restic would remove a label that the backup lacks, which the kernel refuses.
    """
    with suppress(OSError):
        os.getxattr(next(filter(Path.exists, (target, *target.parents))), SELINUX_LABEL)
        return [f"--exclude-xattr={SELINUX_LABEL}"]
    return []


def is_locked(result: ProgramResult) -> bool:
    """Return whether restic has failed because of a lock. Before 0.17, only its text says so."""
    has_message = not result.ok and b"repository is already locked" in result.error_output
    return result.code == EXIT_LOCKED or has_message


def has_vanished(path: str) -> bool:
    """Return whether a path no longer exists, as opposed to being inaccessible."""
    try:
        os.lstat(path)
    except FileNotFoundError, NotADirectoryError:
        # restic replaces the bytes of a name that are not UTF-8, so such a path cannot be found.
        return "\N{REPLACEMENT CHARACTER}" not in path
    except OSError:
        pass
    return False


def read_snapshot(row: Mapping[str, Any]) -> Snapshot:
    tags = row.get("tags") or ()
    original_id = (row.get("original") or "")[: len(row["short_id"])]
    return Snapshot(
        id=original_id or row["short_id"],
        stored_id=row["short_id"] if original_id else "",
        needs_log=NEEDS_LOG_TAG in tags,
        is_scheduled=SCHEDULED_TAG in tags,
        is_interim=INTERIM_TAG in tags,
        at=datetime.fromisoformat(row["time"]).timestamp(),
        sequence=read_number(tags, SEQUENCE_TAG),
        started_at=read_number(tags, STARTED_TAG),
        writer=read_text(tags, WRITER_TAG),
        owner=read_text(tags, OWNER_TAG),
        checkpoint=read_number(tags, CHECKPOINT_TAG),
        generation=read_number(tags, GENERATION_TAG),
        is_complete=INCOMPLETE_TAG not in tags,
    )


def read_text(tags: Iterable[str], prefix: str) -> str:
    return next((tag.removeprefix(prefix) for tag in tags if tag.startswith(prefix)), "")


def read_number(tags: Iterable[str], prefix: str) -> int:
    """Return the number in the tag that starts with `prefix`, or 0 if there is no such tag."""
    numbers = (int(tag.removeprefix(prefix)) for tag in tags if re.fullmatch(rf"{prefix}\d+", tag))
    return max(numbers, default=0)


def escape_pattern(path: Path) -> str:
    """Escape the glob characters in a path, so that restic matches it literally."""
    return re.sub(r"([*?\[\]\\])", r"\\\1", str(path))


def read_json_lines(output: bytes) -> Iterator[dict[str, Any]]:
    for line in output.decode(errors="replace").splitlines():
        with suppress(ValueError):
            if isinstance(message := json.loads(line), dict):
                yield message


def classify_failure(subject: str, result: ProgramResult) -> SteadError:
    """Return the exception that corresponds to a failed restic command.

    Before version 0.17, restic exits with 1 for every failure, so the `Fatal:` line is inspected
    too. Output from ssh is quoted in the message but never affects the classification.
    """
    restic_lines, ssh_lines = _split_stderr(result.error_output)
    fatal_lines = [line for line in restic_lines if line.startswith("Fatal:")]
    if fatal_lines:
        main_message = fatal_lines[0]
    elif restic_lines:
        main_message = restic_lines[-1]
    else:
        main_message = f"restic exited with code {result.code}"
    if result.code == EXIT_WRONG_KEY or "wrong password" in main_message:
        return DeniedError(subject, "are encrypted with a different key")
    if result.code == EXIT_NO_REPOSITORY or re.search(
        r"unable to open config file.*(no such file|not exist)", main_message
    ):
        return NotFoundError(subject, "do not exist")
    timeout_reason = result.failure_reason
    cause = timeout_reason or main_message.removeprefix("Fatal: ")
    if ssh_lines:
        details = [f"ssh: {ssh_lines[-1]}"]
    else:
        details = [line for line in restic_lines if line != main_message]
    if details:
        cause += f" ({details[0][:DETAIL_MAX]})"
    return UnavailableError(subject, cause)


def _split_stderr(stderr: bytes) -> tuple[list[str], list[str]]:
    """Return restic's own messages, and the lines that it echoed from ssh."""
    lines = [line.strip() for line in stderr.decode(errors="replace").splitlines() if line.strip()]
    ssh_lines = [
        line.removeprefix(SSH_PREFIX).strip() for line in lines if line.startswith(SSH_PREFIX)
    ]
    restic_lines = [line for line in lines if not line.startswith(SSH_PREFIX)]
    restic_lines += [
        str(message["message"]) for message in read_json_lines(stderr) if "message" in message
    ]
    return restic_lines, ssh_lines
