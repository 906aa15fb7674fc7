"""Store a record on disk for each service process before the process is allowed to run.

The records are written by the holder. After a crash or an upgrade, the next holder uses them to
adopt the running processes.

During a zero-downtime update, two instances of a service run at once. The current instance has the
plain service name, such as `web`, and the other has a suffix, as in `web._next`.
`Registry.promote()` renames their records when the new instance takes over.

A record is replaced atomically by renaming a temporary file. When a process starts, both the file
and its directory are fsynced first.

Exits and removals are not fsynced, because they only need to survive a holder crash and are
irrelevant after a reboot. An exit is therefore written in place, since a rename without fsync can
leave an empty file after a power failure.

A corrupt record is renamed, reported and deleted after a month. A record in a newer format raises
an error instead, because ignoring it could start a second instance of the service. Unknown fields
are preserved when a record is rewritten. `process.py` checks whether a recorded process is still
alive.

This module avoids `steadlib.files`, which imports hashlib and would add a megabyte of OpenSSL to
the holder's memory.
"""

from __future__ import annotations

import json
import os
import re
import time
from collections.abc import Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace

from steadlib.limits import LOG_KEEP, LOG_RATE
from supervisor.holder.protocol import (
    SERVICE_NAME,
    HeldProcess,
    decode,
    is_absolute_path,
    is_non_negative_int,
    parse_held_process,
    require_valid,
    to_dict,
)
from supervisor.holder.state_format import MARKER_NAME, STATE_FORMAT

RECORD_FORMAT = 1
# Matches the file names created by `_quarantine()`, such as "web.json.corrupt-1".
CORRUPT_RECORD_NAME = re.compile(r"\.json\.corrupt-\d+\Z")
CORRUPT_RECORD_RETENTION_S = 30 * 86_400.0  # Corrupt records are kept for a month for diagnosis.
KNOWN_FIELDS = (
    "format",
    "log",
    "log_rate",
    "log_keep",
    "notify",
    "ready_pipe",
    "uid",
    "argv",
    "groups",
    "sockets",
    "held",
)


class NewerRecordError(Exception):
    """A record was written by a newer holder in a format that this one does not support."""


@dataclass(frozen=True, slots=True, kw_only=True)
class ProcessRecord:
    """The stored identity, log settings, command line and cgroup of a process.

    `extra` preserves any fields added by a newer holder.
    """

    process_info: HeldProcess  # The process's identity and status, as reported to the supervisor.
    log_path: str | None
    argv: list[str]
    log_rate: int = LOG_RATE
    log_keep: int = LOG_KEEP
    # The directories of the process's cgroup.
    cgroup_paths: list[str] = field(default_factory=list)
    notify_socket_path: str | None = None  # The path of the notify socket.
    ready_pipe: str | None = None  # The path of the named pipe behind the readiness descriptor.
    # The UID from which notifications are accepted, or None for the holder's own.
    uid: int | None = None
    # The inode numbers of the inherited listening sockets by address, in the order passed.
    socket_inodes: dict[str, int] = field(default_factory=dict)
    extra: dict[str, object] = field(default_factory=dict)


def encode_record(record: ProcessRecord) -> bytes:
    log = {"log": record.log_path, "log_rate": record.log_rate, "log_keep": record.log_keep}
    ready = {
        "notify": record.notify_socket_path,
        "ready_pipe": record.ready_pipe,
        "uid": record.uid,
    }
    known_fields = {
        **log,
        **ready,
        "argv": record.argv,
        "groups": record.cgroup_paths,
        "sockets": record.socket_inodes,
        "held": to_dict(record.process_info),
    }
    data = {**record.extra, "format": RECORD_FORMAT, **known_fields}
    return json.dumps(data).encode() + b"\n"


def _check_format(stored: object, supported: int) -> None:
    require_valid(type(stored) is int, "format")
    if isinstance(stored, int) and stored > supported:
        raise NewerRecordError(
            f"has format {stored}, but this holder supports only format {supported}"
        )


def decode_record(data: bytes) -> ProcessRecord:
    """Parse a record.

    Raise ValueError if it is invalid, or NewerRecordError if it has a newer format.
    """
    value = decode(data)
    _check_format(value.get("format"), RECORD_FORMAT)
    log, argv = value.get("log"), value.get("argv")
    require_valid(
        (log is None or isinstance(log, str))
        and isinstance(argv, list)
        and all(isinstance(part, str) for part in argv),
        "log and argv",
    )
    # Records from older holders lack these fields.
    rate, keep = value.get("log_rate", LOG_RATE), value.get("log_keep", LOG_KEEP)
    require_valid(is_non_negative_int(rate) and is_non_negative_int(keep), "log_rate and log_keep")
    groups = value.get("groups", [])
    notify = value.get("notify")
    ready_pipe = value.get("ready_pipe")
    uid = value.get("uid")
    require_valid(isinstance(groups, list) and all(map(is_absolute_path, groups)), "groups")
    require_valid(
        all(path is None or is_absolute_path(path) for path in (notify, ready_pipe)),
        "notify and ready_pipe",
    )
    require_valid(uid is None or is_non_negative_int(uid), "uid")
    sockets = value.get("sockets", {})
    require_valid(
        isinstance(sockets, dict) and all(map(is_non_negative_int, sockets.values())), "sockets"
    )
    return ProcessRecord(
        process_info=parse_held_process(value.get("held")),
        log_path=log,
        log_rate=rate,
        log_keep=keep,
        cgroup_paths=groups,
        notify_socket_path=notify,
        ready_pipe=ready_pipe,
        uid=uid,
        socket_inodes=sockets,
        argv=value["argv"],
        extra={name: value[name] for name in value if name not in KNOWN_FIELDS},
    )


class Registry:
    """The service records in `<state>/held/` and the record `<state>/supervisor.json`."""

    def __init__(self, state_dir: str) -> None:
        self._directory = f"{state_dir}/held"
        self._supervisor_path = f"{state_dir}/supervisor.json"
        # Importing pathlib costs memory.
        os.makedirs(self._directory, mode=0o700, exist_ok=True)  # noqa: PTH103

    def load(self) -> tuple[dict[str, ProcessRecord], list[str]]:
        """Return the records by service name, and a warning for each unreadable record."""
        self._check_file(MARKER_NAME)
        records, warnings = {}, []
        _remove_old_corrupt_records(self._directory)
        _remove_old_corrupt_records(os.path.dirname(self._supervisor_path))  # noqa: PTH120
        for name in sorted(os.listdir(self._directory)):  # noqa: PTH208
            service = name.removesuffix(".json")
            if name in (service, MARKER_NAME) or not SERVICE_NAME.match(service):
                continue
            record, warning = self._load_service_record(service)
            if record is not None:
                records[service] = record
            if warning:
                warnings.append(warning)
        for service in [service for service in records if _is_duplicate(service, records)]:
            del records[service]
            self.drop(service)
        return records, warnings

    def _load_service_record(self, service: str) -> tuple[ProcessRecord | None, str]:
        """Return a service's record, or None and a warning if the record is unusable."""
        path = f"{self._directory}/{service}.json"
        record, warning = self._load(path)
        if record is None or record.process_info.service == service:
            return record, warning
        if strip_instance_suffix(record.process_info.service) == strip_instance_suffix(service):
            # `promote()` renames the file first, and the name inside it is updated afterwards. A
            # holder was killed between these two steps, so the file name is the correct one.
            return rename_record(record, service), warning
        return None, self._quarantine(path, "the record belongs to another service")

    def check_formats(self) -> None:
        """Raise NewerRecordError if any record has an unsupported format. Nothing is modified."""
        for name in os.listdir(self._directory):  # noqa: PTH208
            self._check_file(name)

    def _check_file(self, name: str) -> None:
        # A crash can leave a temporary file, whose name contains that of the marker.
        supported = STATE_FORMAT if MARKER_NAME in name else RECORD_FORMAT
        with (
            suppress(ValueError, FileNotFoundError),
            open(f"{self._directory}/{name}", "rb") as file,
        ):
            _check_format(decode(file.read()).get("format"), supported)

    def load_supervisor(self) -> tuple[ProcessRecord | None, str]:
        return self._load(self._supervisor_path)

    def save(self, record: ProcessRecord, *, durable: bool = True) -> None:
        """Write a record. If this raises OSError, the process must not be started.

        If `durable` is false, the record survives a holder crash but not necessarily a power
        failure.
        """
        path = f"{self._directory}/{record.process_info.service}.json"
        data = encode_record(record)
        if durable or not _overwrite_in_place(path, data, flush=False):
            _write_atomically(path, data)

    def save_supervisor(self, record: ProcessRecord) -> None:
        """Write the supervisor's record.

        If a new file cannot be created, the old one is overwritten in place, so that a full disk
        does not prevent the supervisor from starting.
        """
        try:
            _write_atomically(self._supervisor_path, encode_record(record))
        except OSError as error:
            if not _overwrite_in_place(self._supervisor_path, encode_record(record)):
                raise error from None

    def promote(self, service: str, *, by: str, former: str) -> None:
        """Make the record of a service's new instance the current one.

        The record named `by`, such as `web._next`, is renamed to `service`, such as `web`. Any
        existing `service` record is renamed to `former`. The names stored inside the records are
        not updated. This needs no free disk space, and each process has a record at all times.

        The old record is first hard-linked as `former` and then replaced. A crash between these
        steps leaves the old instance with two records. `load()` then keeps the one with the plain
        service name and drops the one with a suffix, which undoes the unfinished promotion.
        """
        source_path, service_path, former_path = (
            f"{self._directory}/{name}.json" for name in (by, service, former)
        )
        _remove(former_path)
        with suppress(FileNotFoundError):
            os.link(service_path, former_path)
        os.rename(source_path, service_path)  # noqa: PTH104

    def drop(self, service: str) -> None:
        _remove(f"{self._directory}/{service}.json")

    def drop_supervisor(self) -> None:
        _remove(self._supervisor_path)

    def _load(self, path: str) -> tuple[ProcessRecord | None, str]:
        """Return a record, or None if it is missing or corrupt, and a warning that may be empty."""
        try:
            with open(path, "rb") as file:
                return decode_record(file.read()), ""
        except FileNotFoundError:
            return None, ""
        except ValueError as error:
            return None, self._quarantine(path, str(error))
        except NewerRecordError as error:
            raise NewerRecordError(f"{path}: {error}") from error

    def _quarantine(self, path: str, reason: str) -> str:
        """Rename a corrupt record and return a warning about it."""
        number = 1
        while os.path.lexists(new_path := f"{path}.corrupt-{number}"):
            number += 1
        os.rename(path, new_path)  # noqa: PTH104
        return f"{path}: {reason}; renamed to {new_path}"


def as_exited(
    record: ProcessRecord,
    *,
    code: int | None = None,
    signal: int | None = None,
    cause: str = "",
    cause_code: str = "",
) -> ProcessRecord:
    """Return a copy of the record that is marked as exited.

    If neither `code` nor `signal` is given, the exit status is marked as unknown.
    """
    is_status_unknown = code is None and signal is None
    return replace(
        record,
        process_info=replace(
            record.process_info,
            running=False,
            code=code,
            signal=signal,
            unknown=is_status_unknown,
            cause=cause,
            cause_code=cause_code,
        ),
    )


def _is_duplicate(service: str, records: Mapping[str, ProcessRecord]) -> bool:
    """Return whether this record is a second name left by an interrupted `promote()`.

    Of two records with the same start ID, the one with the longer name is the duplicate, because
    that name is the plain service name plus an instance suffix.
    """
    start_id = records[service].process_info.start_id
    return any(
        record.process_info.start_id == start_id and len(other) < len(service)
        for other, record in records.items()
    )


def strip_instance_suffix(service: str) -> str:
    """Return the service name without its instance suffix, such as `web` for `web._next`."""
    return service.partition("._")[0]


def rename_record(record: ProcessRecord, service: str) -> ProcessRecord:
    """Return a copy of the record with a different service name."""
    return replace(record, process_info=replace(record.process_info, service=service))


def as_ready(record: ProcessRecord) -> ProcessRecord:
    """Return a copy of the record that is marked as ready."""
    return replace(record, process_info=replace(record.process_info, ready=True))


def as_adopted(record: ProcessRecord) -> ProcessRecord:
    """Return a copy of the record that is marked as started by a previous holder."""
    return replace(record, process_info=replace(record.process_info, adopted=True))


def _write_atomically(path: str, data: bytes) -> None:
    # A fixed name is safe, because only the holder that owns the lock writes here.
    temporary = f"{path}.tmp"
    fd = os.open(
        temporary, os.O_WRONLY | os.O_CREAT | os.O_TRUNC | os.O_CLOEXEC | os.O_NOFOLLOW, 0o600
    )
    try:
        with open(fd, "wb", closefd=False) as file:
            file.write(data)
        os.fsync(fd)
        os.rename(temporary, path)  # noqa: PTH104
    except OSError:
        # On a full disk, a partial file would waste space that others need.
        with suppress(OSError):
            os.unlink(temporary)  # noqa: PTH108
        raise
    finally:
        os.close(fd)
    _sync_directory(path)


def _overwrite_in_place(path: str, data: bytes, *, flush: bool = True) -> bool:
    """Overwrite a file in place, reusing its disk space, and return whether that succeeded.

    A power failure may leave a torn write, but the record is obsolete after a reboot anyway.
    """
    try:
        fd = os.open(path, os.O_WRONLY | os.O_CLOEXEC | os.O_NOFOLLOW)
        try:
            # Pad the data so that one write replaces all of it and no reader sees a partial record.
            padded = data.ljust(os.fstat(fd).st_size)
            written = os.write(fd, padded)
            if flush:
                os.fsync(fd)
        finally:
            os.close(fd)
    except OSError:
        return False
    return written == len(padded)


def _remove(path: str) -> None:
    """Delete a record without fsync.

    It may reappear after a power failure, but its boot ID then matches no process.
    """
    with suppress(FileNotFoundError):
        os.unlink(path)  # noqa: PTH108


def _remove_old_corrupt_records(directory: str) -> None:
    """Delete corrupt records that were renamed more than CORRUPT_RECORD_RETENTION_S seconds ago."""
    for name in os.listdir(directory):  # noqa: PTH208
        path = f"{directory}/{name}"
        with suppress(OSError):
            # File times are wall-clock times.
            if (
                CORRUPT_RECORD_NAME.search(name)
                and time.time() - os.lstat(path).st_ctime > CORRUPT_RECORD_RETENTION_S  # noqa: TID251
            ):
                os.unlink(path)  # noqa: PTH108


def _sync_directory(path: str) -> None:
    fd = os.open(os.path.dirname(path), os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)  # noqa: PTH120
    try:
        os.fsync(fd)
    finally:
        os.close(fd)
