"""Roll back a group file on all hosts if the `file-updated` hook rejects it.

A group file is a file that is uploaded to a service group and distributed to all its members. Each
upload gets the next revision number, which messages call the file's version.
- A file is on trial from when it is written until the hook succeeds. A failure of the process
  soon afterwards counts as a failure of the hook, provided that the service worked before.
- If the hook fails, its host uses compare-and-set to publish the previous content as the next
  revision. A file that was new is removed.
- Restored files and removals are not on trial, because a failure then has another cause.
- A host that receives a file long after its upload, for example after a network partition, does not
  roll it back if other members use it. That host's previous content may be outdated.

Other hosts read the results from the service's published state (see groups/file_reports.py).
"""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from functools import partial
from typing import TYPE_CHECKING, Final

from msgspec import Struct

from steadlib.errors import ConflictError, SteadError
from supervisor.base import clock
from supervisor.model.groups.census import FileReport
from supervisor.model.groups.file_reports import is_used
from supervisor.model.groups.files import RingFile, make_file_key
from supervisor.model.lifecycle.events import TRIAL_S

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# How long after an upload a service can reject a file for the whole group. This allows for seconds
# of gossip delay and for clock skew.
GROUP_FILE_TRIAL_S: Final = 600.0


class FileOnTrial(Struct, frozen=True):
    """A file that the `file-updated` hook has not accepted yet.

    `rollback_target` is the revision to roll back to, or None if the file is new. `is_late` is true
    if the file was uploaded long before this host received it.
    """

    file: RingFile
    rollback_target: RingFile | None
    is_late: bool = False


def select_files_on_trial(
    current: Mapping[str, RingFile],
    previous: Mapping[str, RingFile],
    open_trials: Mapping[str, FileOnTrial],
    wall_s: float = 0.0,
) -> dict[str, FileOnTrial]:
    """Return the files that the next run of the hook will accept or reject.

    The current files are compared with the previous ones. `open_trials` holds the trials in
    progress, and `wall_s` is the current Unix time. If several revisions arrive while the hook is
    running, the revision before the first of them remains the rollback target.
    """
    trials = dict[str, FileOnTrial]()
    for name, file in current.items():
        old_file = previous.get(name)
        is_late_arrival = wall_s - file.at > GROUP_FILE_TRIAL_S
        if name in open_trials and (old_file is None or old_file.revision <= file.revision):
            is_same_revision = open_trials[name].file.revision == file.revision
            trials[name] = FileOnTrial(
                file,
                open_trials[name].rollback_target,
                open_trials[name].is_late if is_same_revision else is_late_arrival,
            )
        elif old_file is None or old_file.data != file.data:
            trials[name] = FileOnTrial(file, old_file, is_late_arrival)
    return trials


class FileTrial:
    """The trials of one service's group files.

    `reports` holds the results by file name, in order of arrival. It is None until the service has
    started.
    """

    def __init__(self, service: Service) -> None:
        self._service = service
        # The files from the ring that are currently on disk.
        self._on_disk: dict[str, RingFile] | None = None
        self._trials: dict[str, FileOnTrial] = {}
        # The files that the hook has last accepted for the current process, and when.
        self._accepted: dict[str, FileOnTrial] = {}
        self._accepted_at = 0.0
        self._was_working = False  # Whether the service worked when its files last changed.
        self.reports: dict[str, FileReport] | None = None

    def begin(
        self, files: Sequence[RingFile], *, hook_will_run: bool, is_working: bool = True
    ) -> None:
        """Record the files that are now on disk, and put the changed ones on trial.

        `hook_will_run` is true if the hook will run for changed content. Otherwise, there is no
        trial. Unless the service `is_working`, only the hook can reject a file.
        """
        current = {file.name: file for file in files}
        previous = self._on_disk
        self._on_disk = current
        self.reports = self.reports or {}
        if current == previous:
            return
        self._was_working = is_working
        if previous is None:  # This supervisor has not seen the previous files.
            hook_will_run = False
            previous = {}
        self._trials = (
            select_files_on_trial(current, previous, self._trials, clock.wall())
            if hook_will_run
            else {}
        )
        # Report the changed files that need no trial as accepted, in the order of their upload.
        for file in sorted(files, key=lambda file: file.at):
            if file.name not in self._trials and previous.get(file.name) != file:
                self._set_report(file.name, FileReport(file.revision))

    def finish(self, rejection: str) -> None:
        """Finish all trials after the hook has run or was cancelled.

        `rejection` is the reason why the hook failed, or an empty string.
        """
        ended, self._trials = self._trials, {}
        if ended:
            self._accepted, self._accepted_at = {} if rejection else ended, clock.now()
        self._conclude(ended, rejection)

    def on_failure(self, reason: str) -> None:
        """Reject the files that the failed process has just received."""
        if not self._was_working:
            return
        service = self._service
        period_s = max(TRIAL_S, service.spec.policy.min_healthy_s)
        recent = self._accepted if clock.now() - self._accepted_at <= period_s else {}
        suspects, self._accepted, self._trials = recent | self._trials, {}, {}
        if suspects:
            self._conclude(suspects, f"ran, and then {service.secrets.redact(reason)}")

    def stop_watching(self) -> None:
        self._accepted = {}

    def _conclude(self, ended: Mapping[str, FileOnTrial], rejection: str) -> None:
        for name, trial in ended.items():
            self._set_report(name, FileReport(trial.file.revision, rejection))
            if rejection and trial.is_late and self._is_used_by_group(trial.file):
                message = (
                    f"version {trial.file.revision} of {name} was rejected on this host, but is "
                    "not rolled back because other members use it"
                )
                self._service.host.journal.write(
                    "files", str(self._service.spec.service_group), message, level="warning"
                )
            # A restored file is never rolled back.
            elif rejection and not trial.file.reverted_revision:
                _ = self._service.error_boundary.spawn(
                    partial(self._restore, trial, rejection), f"restoring {name}"
                )
        if ended:
            self._service.published.update()

    def _is_used_by_group(self, file: RingFile) -> bool:
        return is_used(
            self._service.host.census.reachable_members(self._service.spec.service_group),
            file.name,
            file.revision,
        )

    def _set_report(self, name: str, report: FileReport) -> None:
        """Store a file's report, and move it to the end as the most recent one."""
        others = {
            other: other_report
            for other, other_report in (self.reports or {}).items()
            if other != name
        }
        self.reports = {**others, name: report}

    async def _restore(self, trial: FileOnTrial, rejection: str) -> None:
        host = self._service.host
        group = self._service.spec.service_group
        rejected = trial.file
        hostname = host.sys.hostname
        failure = f"was rejected on {hostname}: the file-updated hook {rejection}"
        body = None  # Writing no body removes the file.
        if trial.rollback_target is not None:
            author = f"stead@{hostname}"
            body = RingFile(
                name=rejected.name,
                revision=rejected.revision + 1,
                data=trial.rollback_target.data,
                by=author,
                at=clock.wall(),
                reverted_revision=rejected.revision,
                failure=failure,
            ).encode_body()
        reason = f"version {rejected.revision} of {rejected.name} {failure}"
        try:
            await host.ring.put(make_file_key(group, rejected.name), body, expect=rejected.revision)
        except ConflictError:
            return  # A newer revision exists and will be tried instead.
        except SteadError as error:
            host.journal.write(
                "files",
                str(group),
                f"{reason}; cannot restore the previous content: {error}",
                level="warning",
            )
            return
        result = (
            "removed the file"
            if body is None
            else f"restored the previous content as version {rejected.revision + 1}"
        )
        host.journal.write("files", str(group), f"{reason}; {result}", level="warning")
        host.sync.notify_services_soon()
