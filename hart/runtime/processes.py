"""Define the hook and log names of a service's additional processes.

A process has its settings in `[process.NAME]` in service.toml, and its command in
`hooks/process-NAME`. Habitat's supervisor runs only the main process.

Two kinds of dotted names occur here. `PROCESS.NUMBER`, such as `worker.2`, names one instance of a
process. `SERVICE.PROCESS`, such as `web.worker`, names a process among those of all services. The
holder uses the second form.
"""

from __future__ import annotations

import re
from typing import Final

from steadlib.fields import Fields

PROCESS_HOOK_PREFIX: Final = "process-"  # Prefix of the hook name of a process.
PROCESS_NAME: Final = re.compile(r"[A-Za-z0-9][A-Za-z0-9_-]{0,62}")
# Instances of one process per host. A higher number is assumed to be a typo.
INSTANCES_MAX: Final = 100


def get_hook_name(process: str) -> str:
    """Return the name of the hook that runs a process.

    All instances share one hook. For example, `worker.2` is the second instance of `worker`.
    """
    return PROCESS_HOOK_PREFIX + process.partition(".")[0]


def get_process_name(name: str) -> str:
    """Return the PROCESS part of `SERVICE.PROCESS`, such as `worker` for `web.worker`.

    Return an empty string for a service's main process.
    """
    return name.partition(".")[2]


# The log of a main process that was started alongside another instance.
SECOND_RUN_LOG: Final = "run-2"
RELAY_LOG_PREFIX: Final = "relay-"  # The name of the relay's group follows.


def get_log_name(process: str, *, is_second_instance: bool = False) -> str:
    """Return the log name of a process. Pass an empty `process` for the main process."""
    if process:
        return PROCESS_HOOK_PREFIX + process
    return SECOND_RUN_LOG if is_second_instance else "run"


def parse_instances(table: object, *, subject: str) -> dict[str, int]:
    """Parse the operator's instance counts by process name, or raise FormatError."""
    fields = Fields(table, f"{subject} [instances]")
    return {str(name): fields.integer(str(name), maximum=INSTANCES_MAX) for name in fields.table}
