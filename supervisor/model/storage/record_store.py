"""Update a service's record. All changes to the record go through this module.

The record is the file in which a service's state survives a restart of the supervisor. A change is
written to disk before it takes effect. If the write fails, the error is reported and the service
keeps running. A service whose record is lost is not started until its release is known again.

The fields that change when a service crashes are written only after the restart, because a write
takes as long as a start and the next supervisor does not depend on them.

See lifecycle/release_choice.py for the choice of release, and record.py for the file format.
"""

from __future__ import annotations

import asyncio
import dataclasses
from collections.abc import Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

from msgspec.structs import replace

from hart.ident import Ident
from steadlib.errors import SteadError
from supervisor.base import clock
from supervisor.base.journal.writer import Journal
from supervisor.model.lifecycle import release_choice
from supervisor.model.lifecycle.release_choice import ChannelHead
from supervisor.model.storage.record import (
    RunRecord,
    ServiceRecord,
    recover_record,
    repair_record,
    write_record,
)

# The fields of ServiceRecord and RunRecord that do not have to survive a power failure, and so are
# written without fsync.
VOLATILE_FIELDS = frozenset(
    {
        "start_id",
        "was_ready",
        "serving",
        "basis",
        "restarts",
        "all_restarts",
        "ready_at",
        "was_healthy",
        "init",
        "post_run",
        "available",
        "term",
        "bound_leaders",
        "by",
        "inputs",
        "former",
        "second",
        "isolated",
        "aws_role",
    }
)

# The delay for deferred writes. A crashed service has usually restarted by then, so its new start
# ID is saved in the same write.
DEFERRED_WRITE_S: Final = 0.05


def _describe_change(before: ServiceRecord, changes: Mapping[str, object]) -> str:
    """Describe a change of release or configuration, or return "" if there is none."""
    release = changes.get("release", before.run.release)
    revision = changes.get("revision", before.run.revision)
    parts: list[str] = []
    if before.run.release not in (None, release):
        parts.append(f"release {release} (was {before.run.release})")
    if before.run.release is not None and revision != before.run.revision:
        parts.append(f"configuration {revision} (was {before.run.revision or 'none'})")
    return "; ".join(parts)


class RecordStore:
    """The current record of one service, kept in sync with its file."""

    def __init__(self, directory: Path, journal: Journal, name: str) -> None:
        self._directory = directory
        self._journal = journal
        self._name = name
        self.current, read_error = recover_record(directory, name)
        self.unknown_spec_reason = ""  # The reason why the spec is unknown.
        # The reason why a service that should be running was not started.
        self.not_started_reason = ""
        self.update_message = ""  # The latest message about updates.
        self.update_release: Ident | None = None  # The release that the message is about.
        self.write_error = ""  # The reason why the last change could not be written.
        # The old instance, while it is still serving during an update. The next supervisor attaches
        # to this instance.
        self._serving_run: RunRecord | None = None
        # The timer for a pending deferred write.
        self._flush_timer: asyncio.TimerHandle | None = None
        if read_error:
            journal.write("service", name, read_error, level="warning")
            # If the repair fails, the next supervisor tries again.
            with suppress(SteadError, OSError):
                repair_record(directory, name, self.current)

    def save(self, **changes: Any) -> None:
        """Change fields of the record and write it.

        The keywords are fields of ServiceRecord or of its RunRecord. Fields that describe only the
        process need not survive a power failure, because the process does not either.
        """
        has_unwritten_changes = bool(self.write_error or self._flush_timer)
        durable = has_unwritten_changes or not VOLATILE_FIELDS.issuperset(changes)
        if changes.get("choice") is not None:
            changes["lost"] = ""  # Choosing a release clears the error about a lost record.
        if change := _describe_change(self.current, changes):
            changes |= {"changed": change, "changed_at": clock.wall()}
        record = self.current.with_changes(changes)
        if record is not self.current or self.write_error:
            self._write(record, durable=durable)

    def save_later(self, **changes: Any) -> None:
        """Change fields now, and write them with the next change or after a short delay."""
        record = self.current.with_changes(changes)
        if record != self.current:
            self.current = record
            if self._flush_timer is None:
                loop = asyncio.get_running_loop()
                self._flush_timer = loop.call_later(DEFERRED_WRITE_S, self.flush)

    def set_serving_run(self, run: RunRecord | None) -> None:
        """Keep `run` on disk as the serving process while a new instance starts.

        Pass None to record the most recently started process again.
        """
        if run is None and self._serving_run is None and not self.write_error:
            return  # This is the usual case after a start without a second instance.
        self._serving_run = run
        self._write(self.current, durable=True)

    def adopt_process(self, start_id: str) -> None:
        """Adopt the process that runs under the service's name in the holder.

        After an interrupted update, this can be either of the two instances.
        """
        old_instance, new_instance = self.current.run, self.current.beside
        if new_instance is not None:
            self.current = dataclasses.replace(self.current, beside=None)
            # The new instance has its own start ID only once it is running.
            is_new_instance = (
                start_id == new_instance.start_id and start_id != old_instance.start_id
            )
            self.resume_run(new_instance if is_new_instance else old_instance)

    def resume_run(self, run: RunRecord) -> None:
        """Record `run` as the service's process again."""
        self._serving_run = None
        self._write(dataclasses.replace(self.current, run=run), durable=True)

    def flush(self) -> None:
        """Write any changes deferred by `save_later`."""
        if self._flush_timer is not None:
            self._write(self.current, durable=True)

    def _write(self, record: ServiceRecord, *, durable: bool) -> None:
        if self._flush_timer is not None:
            self._flush_timer.cancel()
            self._flush_timer = None
        self.current = record
        try:
            on_disk = record
            if self._serving_run is not None:
                on_disk = dataclasses.replace(record, run=self._serving_run, beside=record.run)
            write_record(self._directory, self._name, on_disk, durable=durable)
        except (SteadError, OSError) as error:
            message = f"cannot write the service record: {error}"
            is_new_error = message != self.write_error
            self.write_error = message
            if is_new_error:
                self._journal.write("service", self._name, message)
        else:
            self.write_error = ""

    def try_save(self, **changes: Any) -> bool:
        """Save changes, discarding them if the write fails. Return True on success."""
        before = self.current
        self.save(**changes)
        if self.write_error:
            self.current = before
        return not self.write_error

    def set_unknown_spec_reason(self, reason: str) -> None:
        """Set the reason why the spec is unknown, which blocks starts. Pass "" to clear it."""
        self.unknown_spec_reason = reason

    def set_not_started_reason(self, reason: str) -> None:
        """Set the reason why the service is not being started. Pass "" to clear it."""
        self.not_started_reason = reason

    def show_update_message(self, text: str) -> None:
        """Set the update message without writing it to the journal."""
        self.update_message, self.update_release = text, None

    def set_update_message(self, text: str, release: Ident | None = None) -> bool:
        """Set the update message and log it if it is new. Return whether it was new."""
        if text == self.update_message:
            return False
        self.update_message, self.update_release = text, release
        self._journal.write("update", self._name, text)
        return True

    @property
    def channel_head(self) -> ChannelHead | None:
        """The newest release in the channel, or None if the depot has not responded yet."""
        return self.current.available

    def record_channel_head(self, release: Ident | None, channel: str, at: float) -> None:
        """Record the head of the channel, writing it immediately only if it has changed."""
        before = self.current.available
        if release is None:
            self.save(available=None)
        elif before is None or (before.release, before.channel) != (release, channel):
            self.save(available=ChannelHead(release=release, channel=channel, seen_at=at))
        else:
            self.current = dataclasses.replace(self.current, available=replace(before, seen_at=at))
        if self.current.choice is not None:
            previous = before.release if before else None
            choice = release_choice.expire_quarantine(self.current.choice, previous, release)
            if choice != self.current.choice:
                self.save(choice=choice)

    def quarantine(self, target: Ident, reason: str) -> None:
        """Exclude a release from updates until the channel has a different one."""
        assert self.current.choice is not None
        self.save(
            choice=dataclasses.replace(
                self.current.choice, quarantined=target, quarantine_reason=reason
            )
        )
