"""Find and read the log lines that match a query.

A query selects the logs of a service or its hooks. It can ask for a time range or the last lines,
and can follow new output.
"""

from __future__ import annotations

import heapq
from collections import deque
from collections.abc import Callable, Collection, Iterator, Mapping
from contextlib import ExitStack, closing
from itertools import islice
from pathlib import Path
from typing import Final, NamedTuple

from msgspec.structs import replace

from hart.runtime.processes import PROCESS_HOOK_PREFIX, RELAY_LOG_PREFIX, SECOND_RUN_LOG
from steadlib.errors import ErrorCode, NotFoundError
from steadlib.files import translate_os_errors
from steadlib.limits import LOG_LINE_MAX
from steadlib.spelling import did_you_mean
from supervisor.base import clock
from supervisor.model.messages.logs import LogQuery
from supervisor.model.template_rendering.hook_names import HOOK_NAMES
from supervisor.service.logs.line import (
    LineSplitter,
    LogLine,
    filter_by_time,
    format_log_timestamp,
    parse_log_lines,
)
from supervisor.service.logs.reader import (
    FAILED_LOG_NAME,
    LogFollower,
    iter_all_lines,
    last_lines,
    list_rotated_paths,
)

# The number of lines per write, limited so that a disconnected reader is noticed.
LINES_PER_BLOCK: Final = 1000
# Log paths keyed by stream, which is `run`, a hook's name, `process-NAME`, `probe` or `failed`.
Logs = Mapping[str, Path]


def find_logs(directory: Path, query: LogQuery) -> tuple[Logs, list[str]]:
    """Return the logs that a query selects, and the names of all existing logs.

    The selection includes the logs of processes that have printed nothing yet. Raise NotFoundError
    if the query names an unknown hook.
    """
    hook = query.hook
    if (
        hook is not None
        and hook not in HOOK_NAMES | {"probe", FAILED_LOG_NAME}
        and not hook.startswith((PROCESS_HOOK_PREFIX, RELAY_LOG_PREFIX))
    ):
        raise NotFoundError(
            f"hook {hook}",
            f"does not exist{did_you_mean(hook, HOOK_NAMES)}",
            next=f"use one of {', '.join(sorted(HOOK_NAMES))}",
        )
    existing = _find_existing_logs(directory)
    # The output of a service that cannot start is missing, and the error for that explains why.
    is_failing = FAILED_LOG_NAME in existing and not (directory.parent / "PID").exists()
    expected = [] if is_failing and not query.follow else _list_process_streams(directory.parent)
    streams = dict.fromkeys([*existing, *expected])
    selected = {name: directory / f"{name}.log" for name in streams if _is_selected(name, query)}
    return selected, list(existing)


def _is_selected(stream: str, query: LogQuery) -> bool:
    if query.every:
        return stream != FAILED_LOG_NAME
    if query.hook in (None, "run"):
        # The main process has two logs, because its instances alternate during updates.
        is_main = stream in ("run", SECOND_RUN_LOG)
        return is_main or (query.with_processes and stream.startswith(PROCESS_HOOK_PREFIX))
    # `process-worker.2` is the second instance of `process-worker`.
    is_instance = stream.startswith(PROCESS_HOOK_PREFIX) and stream.partition(".")[0] == query.hook
    return stream == query.hook or is_instance


def _list_process_streams(service_dir: Path) -> list[str]:
    """Return the streams of a service's processes, which have no file until they print a line."""
    with translate_os_errors(service_dir):
        if not (service_dir / "run").exists():
            return []
        hooks = service_dir.glob(f"hooks/{PROCESS_HOOK_PREFIX}*")
        return ["run", SECOND_RUN_LOG, *sorted(path.name for path in hooks)]


def select_named_process(service_dir: Path, suffix: str, query: LogQuery) -> LogQuery:
    """Narrow a query for `SERVICE.SUFFIX` to a process, if the suffix is one and not a group."""
    hook = PROCESS_HOOK_PREFIX + suffix
    if query.with_processes and hook in _list_process_streams(service_dir):
        return replace(query, hook=hook, with_processes=False)
    return query


def _find_existing_logs(directory: Path) -> dict[str, Path]:
    """Return the path of each stream that has a current or rotated file, in display order."""
    with translate_os_errors(directory):
        # The logs of additional processes and relays are selected like hooks, with the names
        # `process-NAME` and `relay-GROUP`.
        processes = sorted(
            {
                path.name.partition(".log")[0]
                for prefix in (PROCESS_HOOK_PREFIX, RELAY_LOG_PREFIX)
                for path in directory.glob(f"{prefix}*.log*")
            }
        )
        hooks = sorted(HOOK_NAMES - {"run"})
        streams = {
            name: directory / f"{name}.log"
            for name in ("run", SECOND_RUN_LOG, *processes, *hooks, "probe", FAILED_LOG_NAME)
        }
        return {
            name: path
            for name, path in streams.items()
            if path.is_file() or list_rotated_paths(path)
        }


def build_missing_log_error(
    service: str, hook: str | None, existing: Collection[str], describe_state: Callable[[], str]
) -> NotFoundError:
    """Build the error for a loaded service that does not have the requested log.

    The error gives the reason and suggests a command that shows another log. `describe_state`
    returns a description of the service's state.
    """
    if hook == FAILED_LOG_NAME:
        subject = f"failed start of {service}"
        cause = "no failed start is recorded"
    elif hook is not None and hook.startswith(PROCESS_HOOK_PREFIX):
        subject = f"log of process {hook.removeprefix(PROCESS_HOOK_PREFIX)} of {service}"
        cause = "the process has no output, or does not exist"
    elif hook not in (None, "run"):
        subject = f"log of {service}, hook {hook}"
        cause = "the hook has no output, or has not run"
    else:
        subject = f"log of {service}"
        cause = f"there is no output: {describe_state()}"
    command = _suggest_other_log(service, hook, existing)
    return NotFoundError(subject, cause, next=command, error_code=ErrorCode.EMPTY_LOG)


def _suggest_other_log(service: str, hook: str | None, existing: Collection[str]) -> str:
    """Return a command that shows the most useful existing log other than `hook`."""
    candidates = [FAILED_LOG_NAME, "init", *existing]
    if hook:
        candidates.insert(0, "run")
    alternative = next((name for name in candidates if name in existing and name != hook), None)
    if alternative is None:
        return f"stead why {service}"
    command = f"stead svc logs {service}"
    if alternative == "run":
        return command
    if alternative == FAILED_LOG_NAME:
        return f"{command} --failed"
    if alternative.startswith(PROCESS_HOOK_PREFIX):
        return f"{command} --process {alternative.removeprefix(PROCESS_HOOK_PREFIX)}"
    return f"{command} --hook {alternative}"


def suggest_log_command(service: str, hook: str) -> str:
    """Return the command that shows the log of a failed hook or of the last failed start."""
    option = f"--hook {hook}" if hook in HOOK_NAMES - {"init"} else "--failed"
    return f"stead svc logs {service} {option}"


class LogBlock(NamedTuple):
    """A batch of lines to display.

    If `has_whole_lines` is false, the batch holds the bytes as they were written instead of
    complete lines.
    """

    lines: list[LogLine]
    has_whole_lines: bool = True


class LogReader:
    """A reader that yields the lines matching a query in blocks.

    The existing lines come first. With `follow`, the reader then yields new lines indefinitely, and
    empty blocks while there are none. If `whole_lines` is true, a new line is held back until it is
    complete.
    """

    def __init__(self, logs: Logs, query: LogQuery, *, whole_lines: bool = True) -> None:
        self._logs, self._query = logs, query
        self._wants_whole_lines = whole_lines or any(map(query.labels, logs))

    def blocks(self) -> Iterator[LogBlock]:
        followers: dict[str, LogFollower] = {}
        with ExitStack() as stack:
            with translate_os_errors(next(iter(self._logs.values()))):
                if self._query.follow:
                    for stream, log in self._logs.items():
                        followers[stream] = stack.enter_context(closing(LogFollower(log)))
                lines = self._read_existing(followers)
                while block := list(islice(lines, LINES_PER_BLOCK)):
                    yield LogBlock(block)
            if self._query.follow:
                yield from self._follow(followers)

    def _read_existing(self, followers: Mapping[str, LogFollower]) -> Iterator[LogLine]:
        query = self._query
        limit, since, until = query.most, query.since, query.until
        # Later timestamps were written while the clock was wrong, and must not affect the order.
        latest_timestamp = format_log_timestamp(clock.latest_plausible_time())
        streams: list[Iterator[LogLine]] = []
        for stream, log in self._logs.items():
            if limit is not None and since is None and until is None:
                streams.append(
                    parse_log_lines(
                        last_lines(log, limit, followers.get(stream)), stream, latest_timestamp
                    )
                )
            else:
                raw_lines = iter_all_lines(
                    log, since_s=since or 0.0, follower=followers.get(stream)
                )
                bounds = (
                    format_log_timestamp(since) if since is not None else "",
                    format_log_timestamp(until) if until is not None else "",
                )
                streams.append(
                    filter_by_time(parse_log_lines(raw_lines, stream, latest_timestamp), *bounds)
                )
        merged = heapq.merge(*streams, key=lambda line: line.sorted_at)
        return merged if limit is None else iter(deque(merged, limit))

    def _follow(self, followers: Mapping[str, LogFollower]) -> Iterator[LogBlock]:
        splitters = {stream: LineSplitter(2 * LOG_LINE_MAX) for stream in followers}
        while True:
            is_idle = True
            for stream, follower in followers.items():
                with translate_os_errors(self._logs[stream]):
                    block = follower.read()
                if not block:
                    continue
                is_idle = False
                if self._wants_whole_lines:
                    yield LogBlock(list(parse_log_lines(splitters[stream].feed(block), stream)))
                else:
                    yield LogBlock([LogLine("", stream, block)], has_whole_lines=False)
            if is_idle:
                yield LogBlock([])
