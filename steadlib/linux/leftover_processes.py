"""The policy for background processes that outlive a program run by Stead.

If the program is stopped or times out, its remaining processes are always killed. If it exits by
itself, successfully or not, the policy depends on the kind of program:

- The processes of a hook, a probe command or a notification program keep running.
- The processes of a job keep running until the job's next run.
- The processes of a service are killed, because the next start needs their ports and files.
- The processes of a build step or a check are killed, because they could modify its results.

A script can therefore hand a message to a mailer that delivers it in the background, as under cron.

Processes left by hooks are terminated when their supervisor exits. The holder, which cleans up
after the supervisor, cannot distinguish them from running hooks (see
supervisor/holder/supervisor_child.py).
"""

from __future__ import annotations

from enum import Enum, auto
from typing import Final


class Program(Enum):
    HOOK = auto()  # This includes probe commands and notification programs.
    JOB = auto()
    SERVICE = auto()
    STEP = auto()


MAY_LEAVE_PROCESSES: Final = frozenset({Program.HOOK, Program.JOB})


def may_keep_running(program: Program, *, exited_by_itself: bool) -> bool:
    """Return whether the processes that a program left behind may keep running."""
    return exited_by_itself and program in MAY_LEAVE_PROCESSES
