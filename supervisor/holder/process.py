"""Adopt and signal a service process, collect its exit status and kill its leftover processes.

The holder gives each start of a service a unique start ID and stores a record of the process on
disk.

A process is identified by its boot ID, PID and start time, which are checked after a pidfd has been
opened. A process that does not match its record is never signalled.

An exited child of the holder remains a zombie until `release()` is called. This prevents its PID,
process group ID and session ID from being reused while they may still be signalled.

The leftover processes of a service are the members of its cgroup. Without a cgroup, they are the
processes that have its start ID in their environment and, for the holder's own children, the
members of its process group and session. A process that leaves both and clears its environment
escapes. No other process is ever signalled.

During a planned stop, the process counts as running until its leftover processes have exited too
(see `ordered_stop.py`). `process_table.py` decides when to perform these operations.
"""

from __future__ import annotations

import errno
import os
import signal
import time
from collections.abc import Collection
from contextlib import suppress
from dataclasses import dataclass, field, replace
from typing import Final

from steadlib.linux import procfs
from steadlib.linux.system_calls import pidfd_open, pidfd_send_signal
from supervisor.holder.cgroup import ControlGroup
from supervisor.holder.ordered_stop import OrderedStop, describe_processes, is_filter
from supervisor.holder.orphans import SCAN_ATTEMPTS, Orphans
from supervisor.holder.processtree import iter_instance_pids
from supervisor.holder.protocol import CauseCode
from supervisor.holder.registry import ProcessRecord, as_exited

# How long to wait for killed leftover processes to exit before the next start. Only a process that
# is blocked in the kernel takes longer.
KILL_WAIT_S: Final = 0.5
NO_PIDFD = -1  # The value of `pidfd` when no pidfd is open.
# A background job counts as a daemon if it started at most this long before its script exited.
BACKGROUND_JOB_AGE_S = 5.0
# The same limit for a process with its own session. `pg_ctl start` waits this long for the server.
DAEMON_AGE_S = 60.0
KILLED_NAMES_MAX: Final = 20  # This bounds the message about a service with many workers.
LEASE_MESSAGE = "it still acted as the leader after its lease had expired"
BACKGROUND_MESSAGE = (
    "the program went to the background; run it in the foreground (nginx: daemon off)"
)


@dataclass(slots=True)
class ChildProcess:
    """A service's main process, either started or adopted by this holder.

    `pidfd` is NO_PIDFD if the process exited before this holder started. `is_child` is true if the
    holder is the parent, and can therefore read the exit status and reap the process.
    """

    record: ProcessRecord
    pidfd: int
    is_child: bool
    orphan_finder: Orphans = field(default_factory=Orphans)  # Shared by all instances.
    exited_at: float = 0.0  # A monotonic time by which the process had exited.
    was_signalled: bool = False  # Whether the holder has been asked to signal the process.
    has_outlived_lease: bool = False  # Whether the holder has killed it for that reason.
    planned_stop: OrderedStop | None = None  # The stop that is in progress.
    kill_report: str = ""  # The processes that had to be killed in that stop.

    def __post_init__(self) -> None:
        if self.is_child:
            self.orphan_finder.own_child_pids.add(self.pid)

    @property
    def cgroup(self) -> ControlGroup:
        """The process's cgroup."""
        return ControlGroup(self.record.cgroup_paths)

    @property
    def pid(self) -> int:
        return self.record.process_info.pid

    @property
    def running(self) -> bool:
        return self.record.process_info.running

    def record_exit(self, ended_at: float | None = None) -> None:
        """Record the exit status without reaping the process.

        Call this once the pidfd has reported the exit. `ended_at` is the monotonic time of that
        report.
        """
        self.exited_at = time.monotonic() if ended_at is None else ended_at
        code, signum = self._peek_exit_status()
        cause = self.cgroup.describe_oom()
        if cause and signum != signal.SIGKILL:
            cause = f"the kernel killed one of its processes: {cause}"
        cause_code = CauseCode.OUT_OF_MEMORY if cause else ""
        if self.kill_report:
            cause, cause_code = self.kill_report, CauseCode.STOP_TIMED_OUT
        if self.has_outlived_lease:
            cause, cause_code = LEASE_MESSAGE, CauseCode.LEASE_EXPIRED
        self.record = as_exited(
            self.record, code=code, signal=signum, cause=cause, cause_code=cause_code
        )
        if code == 0 and not cause and not self.was_signalled and self._has_daemon():
            held = replace(
                self.record.process_info, cause=BACKGROUND_MESSAGE, cause_code=CauseCode.BACKGROUND
            )
            self.record = replace(self.record, process_info=held)

    def _peek_exit_status(self) -> tuple[int | None, int | None]:
        """Return (exit code, signal) without reaping the process. Unknown values are None."""
        # If another holder started the process, init has collected its status.
        if self.is_child:
            with suppress(ChildProcessError):
                status = os.waitid(os.P_PID, self.pid, os.WEXITED | os.WNOHANG | os.WNOWAIT)
                if status is not None:
                    if status.si_code == os.CLD_EXITED:
                        return status.si_status, None
                    return None, status.si_status
        return None, None

    def stop(self, signum: int) -> bool:
        """Begin a planned stop unless one is in progress, and return whether the process runs."""
        if self.running and self.planned_stop is None:
            self.was_signalled = True
            self.planned_stop = OrderedStop(signum, self._belongs_to_instance)
            self.planned_stop.signal_next([self.pid])
        return self.running

    def continue_stop(self) -> bool:
        """Pass the signal on after the main process has exited, and return whether any remain."""
        if self.planned_stop is None:
            return False
        leftovers = self._rescan_leftovers()
        self.planned_stop.signal_next(leftovers)
        return bool(leftovers)

    def _rescan_leftovers(self) -> list[int]:
        self.orphan_finder.invalidate_scan()
        return self.find_leftovers()

    def _give_up_stop(self) -> None:
        """End a planned stop, and record the processes that are about to be killed."""
        start_id = self.record.process_info.start_id
        pids = list(iter_instance_pids(self.pid, start_id)) or self._rescan_leftovers()
        self.planned_stop = None
        names = list(describe_processes(pids[:KILLED_NAMES_MAX]))
        if len(pids) > len(names):
            names.append(f"{len(pids) - len(names)} more")
        if names:
            self.kill_report = f"{', '.join(names)} did not stop in time"

    def send(self, signum: int, *, group: bool) -> bool:
        """Send a signal and return whether any process received it.

        If the main process has exited and `group` is true, the signal goes to its leftover
        processes.
        """
        self.was_signalled = self.was_signalled or signum != 0
        if not self.running:
            if signum:
                # The leftover processes may have forked since the last scan.
                self.orphan_finder.invalidate_scan()
            if not group:
                return False
            signalled_count = sum(
                procfs.send_signal(pid, signum, self._belongs_to_instance)
                for pid in self.find_leftovers()
            )
            return signalled_count > 0
        if not group:
            return _send_to_pidfd(self.pidfd, signum)
        if signum == signal.SIGKILL and self.planned_stop is not None:
            self._give_up_stop()
        sent = self._signal_process_group(signum)
        if signum == signal.SIGKILL:
            self.cgroup.kill()  # Also kill the processes that have left the session.
        return sent

    def find_leftovers(self) -> list[int]:
        """Return the PIDs of the live processes that the exited main process left behind."""
        for tries_left in reversed(range(SCAN_ATTEMPTS)):
            if (pids := self.cgroup.pids()) is None:
                break
            live_pids = [pid for pid in pids if procfs.is_alive(pid)]
            # If a member has just exited, it may have forked first, so the list is read again.
            if len(live_pids) == len(pids) or not tries_left:
                return live_pids
        # The instance has no cgroup, so search /proc.
        start_id = self.record.process_info.start_id
        for _ in range(SCAN_ATTEMPTS):
            candidates = self.orphan_finder.find_candidates(
                start_id, self.pid, self.exited_at, is_own_child=self.is_child
            )
            leftovers = [
                process.pid
                for process in map(procfs.read_stat, candidates)
                if process and not process.is_dead and self._belongs_to_instance(process)
            ]
            if all(map(procfs.is_alive, candidates)):
                break
        return leftovers

    def kill_all(self) -> list[int]:
        """Kill the process and its leftover processes, and wait briefly for them to exit.

        Return the PIDs of any processes that are still alive.
        """
        if self.pidfd != NO_PIDFD:
            self._signal_process_group(signal.SIGKILL)
        if self.running:
            if not self.wait_for_exit():
                return [self.pid]
            self.exited_at = time.monotonic()
        for _ in range(SCAN_ATTEMPTS):
            leftovers = self.find_leftovers()
            if not leftovers:
                return []
            if self.cgroup.pids() is not None:
                self.cgroup.kill()
            else:
                for pid in leftovers:
                    procfs.send_signal(pid, signal.SIGKILL, self._belongs_to_instance)
                self.orphan_finder.invalidate_scan()
            if stuck := _wait_until_gone(leftovers):
                return stuck
        return self.find_leftovers()

    def wait_for_exit(self) -> bool:
        """Wait briefly for the killed main process to exit, and return whether it did."""
        return not _wait_until_gone([self.pid])

    def owns(self, pid: int) -> bool:
        """Return whether `pid` is a live or zombie process that belongs to this instance."""
        process = procfs.read_stat(pid) if pid > 0 else None
        return process is not None and (pid == self.pid or self._belongs_to_instance(process))

    def release(self) -> None:
        """Remove the cgroup and reap the process, after which its PID may be reused."""
        self.cgroup.remove()
        if self.pidfd == NO_PIDFD:
            return
        if self.is_child:
            with suppress(ChildProcessError):
                os.waitid(os.P_PID, self.pid, os.WEXITED)
            self.orphan_finder.own_child_pids.discard(self.pid)
        os.close(self.pidfd)
        self.pidfd = NO_PIDFD
        self.is_child = False

    def _belongs_to_instance(self, process: procfs.Stat) -> bool:
        if self.record.cgroup_paths and self.cgroup.contains(process.pid):
            return True
        if process.start_time < self.record.process_info.start_time:
            return False
        # Once the PID can be reused, a matching group or session may belong to another program.
        is_pid_reserved = self.is_child or self.running
        if is_pid_reserved and self.pid in (process.pgrp, process.session):
            return True
        return procfs.has_start_id(process.pid, self.record.process_info.start_id)

    def _has_daemon(self) -> bool:
        """Return whether the main process left a daemon behind.

        The check is retried because the intermediate process of a double fork can exit during it.
        """
        for _ in range(SCAN_ATTEMPTS):
            leftovers = self.find_leftovers()
            if any(map(self._is_daemon, leftovers)):
                return True
            if all(map(procfs.is_alive, leftovers)):
                break
            self.orphan_finder.invalidate_scan()
        return False

    def _is_daemon(self, pid: int) -> bool:
        """Return whether the main process put `pid` in the background shortly before exiting.

        A daemon is recognized by having its own session. A job such as `server &` at the end of a
        script stays in the same session and is recognized by its recent start. A filter such as `|
        logger` does not count, because it exits by itself.
        """
        process = procfs.read_stat(pid)
        if process is None or process.is_dead:
            return False
        started_s = process.start_time / os.sysconf("SC_CLK_TCK")  # In seconds since boot.
        age_s = time.clock_gettime(time.CLOCK_BOOTTIME) - started_s
        if process.session != self.pid:
            return age_s < DAEMON_AGE_S
        return age_s < BACKGROUND_JOB_AGE_S and not is_filter(pid)

    def _signal_process_group(self, signum: int) -> bool:
        try:
            pidfd_send_signal(self.pidfd, signum, procfs.PIDFD_SIGNAL_PROCESS_GROUP)
        except OSError as error:
            if error.errno != errno.EINVAL:
                return False
            # Before Linux 6.9, a process group can only be signalled by its ID. That is safe as
            # long as the leader's PID cannot have been reused.
            is_pid_reserved = self.is_child or (self.running and _send_to_pidfd(self.pidfd, 0))
            if not is_pid_reserved:
                return False
            try:
                os.killpg(self.pid, signum)
            except OSError:
                return False
        return True


def _wait_until_gone(pids: Collection[int]) -> list[int]:
    """Wait briefly for killed processes to exit, and return the PIDs that are still alive."""
    deadline = time.monotonic() + KILL_WAIT_S
    while survivors := [pid for pid in pids if procfs.is_alive(pid)]:
        if time.monotonic() > deadline:
            return survivors
        time.sleep(0.002)
    return []


def adopt(
    record: ProcessRecord, boot_id: str, orphans: Orphans | None = None
) -> ChildProcess | None:
    """Take over a recorded process, or return None if that exact process no longer exists."""
    held = record.process_info
    orphans = orphans or Orphans()
    if held.boot_id != boot_id:
        return None
    if not held.running:
        return ChildProcess(record, NO_PIDFD, is_child=False, orphan_finder=orphans)
    try:
        pidfd = pidfd_open(held.pid)
    except OSError:
        return None
    # Check the identity after opening the pidfd, so that both refer to the same process.
    process = procfs.read_stat(held.pid)
    is_own_child = process is not None and process.ppid == os.getpid()
    if (
        process is None
        or process.start_time != held.start_time
        or (process.is_dead and not is_own_child)
    ):
        os.close(pidfd)
        return None
    return ChildProcess(record, pidfd, is_child=is_own_child, orphan_finder=orphans)


def _send_to_pidfd(pidfd: int, signum: int) -> bool:
    try:
        pidfd_send_signal(pidfd, signum)
    except OSError:
        return False
    return True
