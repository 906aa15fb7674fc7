"""Give the supervisor's event loop more CPU time than the programs on a busy host.

A leader that cannot renew its lease in time is stopped, although its service may work well.
"""

import os
from contextlib import suppress
from typing import Final

NICENESS: Final = -10  # This has the weight of nine ordinary processes.


def raise_cpu_priority() -> None:
    """Raise this thread's priority, if that is permitted and the operator has not set one.

    The threads and programs that it starts have the normal priority.
    """
    if os.getpriority(os.PRIO_PROCESS, 0) != 0 or os.sched_getscheduler(0) != os.SCHED_OTHER:
        return
    with suppress(OSError):
        os.sched_setscheduler(0, os.SCHED_OTHER | os.SCHED_RESET_ON_FORK, os.sched_param(0))
        os.setpriority(os.PRIO_PROCESS, 0, NICENESS)
