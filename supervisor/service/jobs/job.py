"""Start the runs of a job on request and record their results.

A job is a service that runs to completion, on a schedule or on request. It is down between its
runs. A run is recorded on disk before it starts. If that write fails, the run does not start.
Scheduling is handled in job_scheduler.py.

A run is first requested and then started (`BEGUN`) in the holder. It counts as open, or unfinished,
until its outcome is recorded. The history's `anchor` is the time from which the next due time is
computed.
"""

from __future__ import annotations

from contextlib import suppress
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec.structs import replace

from hart.runtime.processes import get_process_name
from steadlib.errors import ConflictError, InputError, SteadError, StorageError
from steadlib.files import make_dirs, write_atomic
from supervisor.base import clock
from supervisor.holder.client.connection import Exited
from supervisor.holder.protocol import CauseCode
from supervisor.model.groups.jobs import JobReport
from supervisor.model.lifecycle import job_runs
from supervisor.model.lifecycle.events import Event, ServiceState
from supervisor.model.lifecycle.job_outcome import JobOutcome
from supervisor.model.lifecycle.job_runs import JobHistory, Run
from supervisor.model.timeline.core.entry import EntryCode, EntryKind
from supervisor.service.jobs.job_scheduler import Scheduler
from supervisor.service.jobs.running import JobHold
from supervisor.service.run import hook_runner

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# The number of run histories of unloaded jobs to keep for `run-once`.
JOB_HISTORIES_KEPT: Final = 256
# A run with the same result as the published one is published only after this time.
RUN_PUBLISH_PERIOD_S: Final = 240.0


class Job:
    """The runs of a service that is a job. `history` is its run history."""

    def __init__(self, service: Service) -> None:
        self._service, self._host = service, service.host
        self._directory = service.host.settings.jobs_dir
        self._save_error = ""  # The error that prevented the last change from being saved.
        self.history, read_error = read_or_recover(self._directory, service.name)
        if read_error:
            self._host.journal.write("job", service.name, read_error, level="warning")
        # Whether the status of all unfinished runs is known.
        self.is_recovered = not any(run.is_unfinished for run in self.history.runs)
        self._was_stopped = False  # Whether the job was stopped since it was last enabled.
        self._oom_start_id: str | None = None  # The last process that the OOM killer ended.
        self._published_run: Run | None = None
        self._scheduler = Scheduler(service, self)

    @property
    def last_error(self) -> str:
        """The errors that keep the job from being scheduled or recorded, or ""."""
        return "; ".join(filter(None, (self._scheduler.blocked_reason, self._save_error)))

    @property
    def next_run_at(self) -> float | None:
        return self._scheduler.next_run_at

    # --- Requests

    def enable(self, default_reason: str) -> None:
        """Enable a job that has no running process.

        Resolve the runs that a previous supervisor left unfinished, then start following the
        schedule.
        """
        self._resolve_unfinished_runs()
        spec = self._service.spec
        # `run_once` is the ID of the only run of a job that was loaded for a single run. That run
        # is added to the history when the job is loaded.
        if spec.run_once and self.history.run(spec.run_once) is None:
            self._record_lost_run(spec.run_once)
        if (requested_run := self.history.requested_run) is not None:
            self._service.send(Event.WANTED_UP, requested_run.because or default_reason)
        if spec.schedule is not None:
            # Skip the runs that became due while the job was stopped.
            if self._was_stopped:
                self._save(replace(self.history, anchor=clock.wall()))
            elif not self.history.anchor:
                self._save(replace(self.history, anchor=self._scheduler.choose_first_anchor()))
            self._scheduler.start()
        self._was_stopped = False
        self.close_unstarted_runs()

    def _resolve_unfinished_runs(self) -> None:
        """Decide the outcome of each run that a previous supervisor left open."""
        for run in self.history.runs:
            if run.is_unfinished and not self.is_recovered:
                outcome, reason = job_runs.recover_unfinished_run(run, self._host.holder.identity)
                is_still_requested = outcome is JobOutcome.REQUESTED
                ended_at = 0.0 if is_still_requested else clock.wall()
                self._save(
                    self.history.update_run(
                        run.id, outcome=outcome, because=reason, ended_at=ended_at
                    )
                )
        self.is_recovered = True

    def _record_lost_run(self, run_id: str) -> None:
        lost_run = Run(
            id=run_id,
            outcome=JobOutcome.UNKNOWN,
            because="the run history is lost, so it is unknown whether the job has run",
            ended_at=clock.wall(),
        )
        self._save(self.history.add(lost_run))

    def request_run(self, run_id: str, args: tuple[str, ...]) -> None:
        """Request an immediate run outside the schedule.

        Raise ConflictError if another run is in progress or the job may not start.
        """
        if self.history.run(run_id) is not None:
            return
        if not self._service.spec.should_run:
            raise ConflictError(
                f"job {self._service.name}",
                "is stopped",
                next=f"stead svc start {self._service.name}",
            )
        if blocked_reason := self._service.records.not_started_reason:
            raise ConflictError(f"job {self._service.name}", f"cannot be started: {blocked_reason}")
        if self.is_busy:
            raise ConflictError(
                f"job {self._service.name}",
                "is already running",
                next=f"stead svc status {self._service.name}",
            )
        self.save_or_raise(self.history.add(Run(id=run_id, asked_at=clock.wall(), args=args)))
        self._service.send(Event.WANTED_UP, "a run was requested")

    def on_spec_changed(self) -> None:
        """Apply a change to the job's spec."""
        if not self._service.spec.should_run:
            self._was_stopped = True
            self._kill_leftovers()
        self._scheduler.wake()
        self._host.sync.service_changed(immediately=False)

    def on_holds_changed(self) -> None:
        self._scheduler.wake()
        self._host.sync.service_changed(immediately=False)

    def on_unloaded(self) -> None:
        """Clean up after the job is unloaded, but keep its run history."""
        self.stop_scheduler()
        if not self.is_finished:
            self._kill_leftovers()
        self._host.sync.service_changed(immediately=False)
        if self.history.anchor:
            self._save(replace(self.history, anchor=0.0, queued_due_at=0.0))

    def stop_scheduler(self) -> None:
        """Stop the scheduler because the service was unloaded or is no longer a job."""
        self._scheduler.stop()

    @property
    def is_busy(self) -> bool:
        """Whether a run is requested or in progress."""
        service = self._service
        return (
            service.machine.state is not ServiceState.DOWN
            or not service.is_idle
            or any(run.is_unfinished for run in self.history.runs)
        )

    @property
    def is_finished(self) -> bool:
        """Whether the job was loaded for a single run and that run has finished."""
        run_id = self._service.spec.run_once
        run = self.history.run(run_id) if run_id else None
        return (
            run is not None
            and not run.is_unfinished
            and self._service.machine.state is ServiceState.DOWN
        )

    @property
    def last_run_succeeded(self) -> bool:
        return (
            self.history.last_finished_run is not None
            and self.history.last_finished_run.outcome is JobOutcome.OK
        )

    # --- Runs

    @property
    def report(self) -> JobReport | None:
        """The job's status as published to other hosts, or None if it is stopped or unloaded."""
        service, spec = self._service, self._service.spec
        if not spec.should_run or service.is_unloading:
            return None
        if JobHold.LEAVING in service.job_holds and self.history.active_run is None:
            return None
        schedule = str(spec.schedule) if spec.schedule is not None else "once"
        last_run = self.history.last_finished_run
        was_oom_killed = last_run is not None and last_run.start_id == self._oom_start_id
        failure = service.failure_reporter.get_for_run(last_run, out_of_memory=was_oom_killed)
        if last_run is not None and self._scheduler.has_run_elsewhere_since(last_run):
            failure = None
        published_run = self._choose_published_run(last_run) if last_run else None
        return JobReport(
            group=spec.service_group,
            process=get_process_name(service.name),
            release=service.release or spec.ident,
            schedule=schedule,
            failure=failure,
            last_result=published_run.result if published_run else "",
            last_run_at=round(published_run.ended_at) if published_run else 0,
            is_running=self._scheduler.has_one_runner and self.history.active_run is not None,
        )

    def _choose_published_run(self, last_run: Run) -> Run:
        run = self._published_run
        if (
            run is None
            or run.result != last_run.result
            or abs(last_run.ended_at - run.ended_at) >= RUN_PUBLISH_PERIOD_S
        ):
            run = self._published_run = last_run
        return run

    def on_adopted(self, start_id: str) -> None:
        """Record that a running process of the job has been adopted."""
        run = self.history.active_run
        if run is not None and not run.start_id:
            self._save(self.history.update_run(run.id, start_id=start_id))
        self.is_recovered = True
        if self._service.spec.schedule is not None:
            self._scheduler.start()

    def mark_run_started(self) -> tuple[str, ...]:
        """Mark the requested run as started and return its arguments.

        Raise SteadError if the run must not start.
        """
        run = self.history.requested_run
        if run is None:
            raise ConflictError(f"job {self._service.name}", "has no pending run")
        # An older version of Stead may have accepted invalid arguments.
        job_runs.check_arguments(run.args, f"run {run.id}")
        self.save_or_raise(
            self.history.update_run(
                run.id,
                outcome=JobOutcome.BEGUN,
                began_at=clock.wall(),
                holder=self._host.holder.identity,
                because="",
            )
        )
        if self._scheduler.has_one_runner:
            self._host.sync.service_changed(immediately=False)
        return run.args

    def record_start_id(self, start_id: str) -> None:
        """Record the start ID of the process that executes the current run."""
        if (run := self.history.active_run) is not None:
            self._save(self.history.update_run(run.id, start_id=start_id))

    def on_exited(self, event: Exited) -> None:
        """Record the exit of the job's process before the holder discards it."""
        run = self.history.active_run
        earlier_start_ids = {
            other_run.start_id for other_run in self.history.runs if other_run is not run
        }
        # Ignore the exit of an earlier run's process. The current run may not have a start ID yet.
        if (
            run is None
            or run.start_id not in ("", event.start_id)
            or event.start_id in earlier_start_ids
        ):
            return
        service, machine = self._service, self._service.machine
        is_stopping = machine.state in (ServiceState.DRAINING, ServiceState.STOPPING)
        should_run = (
            service.spec.should_run
            and not service.is_unloading
            and not self._host.shutdown_reason
            and not is_stopping
        )
        outcome = job_runs.classify_exit(
            event.code,
            event.signal,
            should_run=should_run,
            timed_out=is_stopping and machine.timed_out,
        )
        reason = hook_runner.describe_run_exit(event)
        if is_stopping:
            reason += f": {machine.stop_reason}"
        if event.was_caused_by(CauseCode.OUT_OF_MEMORY):
            self._oom_start_id = event.start_id
        code = -1 if event.code is None else event.code  # The history stores "no exit code" as -1.
        signal = event.signal or 0
        self._save(
            self.history.update_run(
                run.id,
                start_id=event.start_id,
                outcome=outcome,
                interrupted=outcome is JobOutcome.STOPPED and self.history.requested_run is None,
                code=code,
                signal=signal,
                because=reason,
                ended_at=clock.wall(),
            )
        )
        self._handle_outcome(
            outcome, reason, out_of_memory=event.was_caused_by(CauseCode.OUT_OF_MEMORY)
        )

    def close_unstarted_runs(self) -> None:
        """If the service is down, mark any unfinished runs as never started."""
        service = self._service
        if (
            not self.is_recovered
            or service.machine.state is not ServiceState.DOWN
            or not service.is_idle
        ):
            return
        for run in self.history.runs:
            if run.is_unfinished:
                self._save(
                    self.history.update_run(
                        run.id,
                        outcome=JobOutcome.NOT_RUN,
                        because=service.machine.reason,
                        ended_at=clock.wall(),
                    )
                )
                self._handle_outcome(JobOutcome.NOT_RUN, service.machine.reason)
        if self.is_finished and not service.is_unloading:
            # If this fails, the next supervisor sees that the run has finished and tries again.
            with suppress(SteadError):
                self._host.specs.remove(service.name)
        self._scheduler.wake()

    def _handle_outcome(
        self, outcome: JobOutcome, reason: str, *, out_of_memory: bool = False
    ) -> None:
        """Log the outcome of a run and apply it to any release on trial.

        A successful run confirms the release, and a failed run rolls it back.
        """
        self._host.journal.write("job", self._service.name, f"{outcome}: {reason}")
        if outcome not in (JobOutcome.OK, JobOutcome.STOPPED):
            text = self._service.secrets.redact(f"job run finished ({outcome}): {reason}")
            group = str(self._service.spec.service_group)
            code = EntryCode.OUT_OF_MEMORY if out_of_memory else EntryCode.JOB_RUN
            self._host.local_timeline.record(
                clock.wall(), EntryKind.CRASH, text, group=group, code=code
            )
        if outcome is JobOutcome.OK:
            self._service.state_trial.on_trial_passed()
        elif outcome in (JobOutcome.FAILED, JobOutcome.TIMED_OUT):
            self._service.state_trial.on_failure(reason)
        self._host.sync.service_changed(immediately=False)

    def _kill_leftovers(self) -> None:
        """Kill any processes that the last run left behind."""
        self._service.run.process.kill_leftovers(self._service.records.current.run.start_id)

    # --- Storage

    def _save(self, history: JobHistory) -> None:
        """Update the run history, ignoring disk errors so that the run can continue."""
        with suppress(SteadError):
            self.save_or_raise(history)
        self.history = history

    def save_or_raise(self, history: JobHistory) -> None:
        """Save the run history, or raise SteadError and leave it unchanged."""
        try:
            write_history(self._directory, self._service.name, history)
        except (SteadError, OSError) as error:
            if not self._save_error:
                self._host.journal.write(
                    "job", self._service.name, f"cannot write the run history: {error}"
                )
            self._save_error = f"cannot write the run history: {error}"
            raise StorageError(f"job {self._service.name}", self._save_error) from error
        self.history = history
        self._save_error = ""
        self._host.changed.notify_all()


def read_history(directory: Path, name: str) -> JobHistory:
    """Return a job's run history, handling a damaged file as `read_or_recover` does."""
    history, _ = read_or_recover(directory, name)
    return history


def read_or_recover(directory: Path, name: str) -> tuple[JobHistory, str]:
    """Return a job's run history and an error message if its file is damaged.

    The history is empty if the file is missing or damaged. A damaged file is renamed with the
    suffix `.broken`. This function never raises, because the damage concerns only one job.
    """
    path = directory / f"{name}.toml"
    try:
        return JobHistory.parse(path.read_text(), thing=str(path)), ""
    except FileNotFoundError:
        return JobHistory(), ""
    except (InputError, UnicodeDecodeError, OSError) as error:
        reason = (
            error.cause
            if isinstance(error, InputError)
            else str(getattr(error, "strerror", "") or "the file is not valid text")
        )
        with suppress(OSError):
            path.replace(path.with_suffix(".broken"))
        return (
            JobHistory(),
            f"cannot read the run history {path}, so earlier runs are unknown: {reason.lower()}",
        )


def write_history(directory: Path, name: str, history: JobHistory) -> None:
    make_dirs(directory, mode=0o700)
    write_atomic(directory / f"{name}.toml", history.render().encode(), mode=0o600)


def prune_histories(directory: Path, loaded: set[str]) -> None:
    """Remove the oldest histories of unloaded jobs."""

    def rank(file: Path) -> tuple[bool, float]:
        mtime = file.stat().st_mtime
        # A file with a future timestamp counts as older than all others.
        return mtime <= clock.latest_plausible_time(), mtime

    with suppress(OSError):
        unloaded = sorted(
            (file for file in directory.glob("*.toml") if file.stem not in loaded), key=rank
        )
        for file in unloaded[:-JOB_HISTORIES_KEPT]:
            file.unlink(missing_ok=True)
