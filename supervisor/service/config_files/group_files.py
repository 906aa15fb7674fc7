"""Write the files that were uploaded to a service group into the service directory.

The files are written before each start and after every change.

- `files/` mirrors the files in the ring, with the same ownership as rendered configuration. Files
  that were deleted from the ring are removed, but files that the service created are kept.
  Unchanged files are not rewritten.
- The `file-updated` hook runs after a change, once the process is ready. All changes that arrive
  during a run trigger a single further run. The hook is killed when the service stops.
- In a `rolling` group, an upload that runs the hook waits for the member's turn (see ../turn.py).
  While most other members are down, no turn would begin. The hook stops nothing, so it then runs
  without one.
- If the hook rejects a file, the previous version is restored (see auto_rollback/files.py).
- Names and sizes have already been validated in groups/files.py. Writes never follow symlinks (see
  hart/runtime/service_dir.py).
"""

from __future__ import annotations

import asyncio
import hashlib
from typing import TYPE_CHECKING

from hart.runtime import service_dir
from steadlib.errors import SteadError
from supervisor.model.groups.census import FileReport
from supervisor.model.spec.spec import Strategy
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.service.auto_rollback.files import FileTrial
from supervisor.service.part import ServicePart

if TYPE_CHECKING:
    from supervisor.service.instance import Service

HOOK = "file-updated"
DIRECTORY = "files"


def compute_digest(data: bytes) -> str:
    return hashlib.blake2b(data, digest_size=16).hexdigest()


class GroupFileWriter(ServicePart):
    """The component that keeps a service's `files/` directory up to date."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._task: asyncio.Task[None] | None = None
        self._is_hook_due = False
        self.trial = FileTrial(service)
        self._wants_turn = False
        self.last_error = ""  # The last error in reading or writing the files, or "".

    @property
    def wants_turn(self) -> bool:
        return self._wants_turn

    @property
    def reports(self) -> dict[str, FileReport] | None:
        """The result of the `file-updated` hook for each file."""
        return self.trial.reports

    def write(self, prepared: PreparedRelease, *, force: bool) -> bool:
        """Write new files, remove deleted ones, and return whether anything changed.

        If `force` is true, write the files even if their saved digests show no change. Raise
        SteadError if they cannot be written.
        """
        service = self._service
        files, errors = service.host.group_files.files(service.spec.service_group)
        self._report_error("; ".join(errors))
        old_digests = service.records.current.files
        digests = {file.name: compute_digest(file.data) for file in files}
        if digests != old_digests or (force and old_digests):
            content = {f"{DIRECTORY}/{file.name}": file.data for file in files}
            service_dir.write_rendered_files(
                prepared.service_dir,
                content,
                prepared.account,
                previous_paths=[f"{DIRECTORY}/{name}" for name in old_digests],
            )
        self.trial.begin(
            files,
            hook_will_run=not force and HOOK in prepared.templates.hooks,
            is_working=service.are_all_processes_working,
        )
        if digests == old_digests:
            return False
        service.records.save(files=digests)
        service.host.journal.write(
            "files",
            service.name,
            f"updated the group's files: {', '.join(sorted(digests)) or 'none'}",
        )
        return True

    def refresh(self, prepared: PreparedRelease) -> None:
        """Write the changed files of a running service and run the `file-updated` hook."""
        service = self._service
        self._wants_turn = self._needs_turn(prepared) and not service.turn.request(
            "a file has changed"
        )
        try:
            changed = not self._wants_turn and self.write(prepared, force=False)
        except (SteadError, OSError) as error:
            self._report_error(f"cannot write the group's files: {error}")
            return
        if changed and HOOK in prepared.templates.hooks:
            self._is_hook_due = True
        if self.is_hook_postponed and not self._service.machine.is_starting_up:
            self._task = self._service.error_boundary.spawn(self._run_hook, f"{HOOK} hook")

    def _needs_turn(self, prepared: PreparedRelease) -> bool:
        spec = self._service.spec
        if spec.strategy is not Strategy.ROLLING or HOOK not in prepared.templates.hooks:
            return False
        files, _ = self._service.host.group_files.files(spec.service_group)
        digests = self._service.records.current.files
        has_upload = any(
            not file.reverted_revision and digests.get(file.name) != compute_digest(file.data)
            for file in files
        )
        return has_upload and not self._service.turn.is_group_mostly_down

    @property
    def is_settled(self) -> bool:
        """Whether the hook has finished with all files that are on disk."""
        return not self._is_hook_due and (self._task is None or self._task.done())

    def before_start(self) -> None:
        self.trial.stop_watching()

    @property
    def is_hook_postponed(self) -> bool:
        """Whether the hook is due but has not been started."""
        return self._is_hook_due and (self._task is None or self._task.done())

    def before_stop(self) -> None:
        """Cancel the hook, since the next process will find the files already in place."""
        self._is_hook_due = self._wants_turn = False
        if self._task is not None:
            self._task.cancel()
            self._task = None
        self.trial.finish(rejection="")

    async def _run_hook(self) -> None:
        while self._is_hook_due:
            self._is_hook_due = False
            outcome = await self._service.hooks.run(HOOK)
            if not self._is_hook_due:  # Only the run that has seen the latest files counts.
                self.trial.finish(rejection="" if outcome.ok else outcome.reason)

    def _report_error(self, message: str) -> None:
        if message and message != self.last_error:
            self._service.host.journal.write("files", self._service.name, message, level="warning")
        self.last_error = message
