"""Parse the [process.NAME] tables, which define a service's additional processes.

See builder/plan/hooks.py for their hooks.
"""

from __future__ import annotations

from typing import Final

from builder.plan.connections import read_connections
from builder.plan.model import Process
from builder.plan.service import DAY_S, read_amounts, read_probe, read_stop_signal
from builder.plan.table_reader import TableReader
from hart.runtime.probes import HEALTH_DEFAULTS, READY_DEFAULTS
from hart.runtime.processes import INSTANCES_MAX, PROCESS_NAME
from hart.runtime.resource_limits import LIMITS
from steadlib.errors import FormatError, with_next
from steadlib.schedules import schedule

SCHEDULE_KEYS: Final = ("every", "cron", "time_zone", "overlap", "jitter")


def read_processes(reader: TableReader) -> dict[str, Process]:
    """Parse every table under [process], keyed by process name."""
    return reader.names(read_process)


def read_process(reader: TableReader, name: str) -> Process | None:
    """Parse one [process.NAME] table, or return None if its name is invalid."""
    if not PROCESS_NAME.fullmatch(name):
        reader.problem(name, f"{name!r} is not a valid process name (letters, digits, _ and -)")
        return None
    table = reader.take_table(name)
    schedule_settings = {
        key: value for key in SCHEDULE_KEYS if (value := table.take_text(key)) is not None
    }
    if schedule_settings:
        check_schedule(table, schedule_settings)
    if schedule_settings and table.has("instances"):
        table.problem(
            "instances",
            "instances cannot be set for a scheduled job, which always has one instance",
        )
    process = Process(
        run=table.take_text("run", required=True, lines=True) or "",
        instances=table.take_whole("instances", low=0, high=INSTANCES_MAX),
        schedule=schedule_settings,
        timeout_s=table.take_seconds("timeout_s", DAY_S * 30, zero=False),
        stop_signal=read_stop_signal(table),
        stop_timeout_s=table.take_whole("stop_timeout_s", low=0, high=DAY_S),
        connections=read_connections(table, allows_files=False),
        limits=read_amounts(table, "limits", LIMITS),
        ready=read_probe(table, "ready", READY_DEFAULTS),
        health=read_probe(table, "health", HEALTH_DEFAULTS),
    )
    if process.timeout_s is not None and not schedule_settings:
        table.problem("timeout_s", "timeout_s applies only to scheduled jobs (set every or cron)")
    table.finish()
    return process


def check_schedule(table: TableReader, settings: dict[str, str]) -> None:
    """Validate a job's schedule by the same rules as the supervisor.

    The time zone isn't validated, because the supervisor's host may know more zones than the build
    host.
    """
    if "time_zone" in settings:
        settings = {**settings, "time_zone": "UTC"}
    try:
        schedule.read(settings, "schedule")
    except FormatError as error:
        # The error is worded for the command line, so remove the parts that don't apply to a plan.
        message = with_next(error).removeprefix("schedule: ").replace("--cron ", "")
        invalid_key = next((key for key in settings if key == error.data.get("key")), None)
        table.problem(invalid_key, message)
