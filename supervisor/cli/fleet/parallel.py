"""Run commands in parallel threads and capture the output of each separately."""

from __future__ import annotations

import io
import sys
import threading
import time
from collections import deque
from collections.abc import Callable, Iterator, Sequence
from contextlib import contextmanager, redirect_stdout, suppress
from queue import Empty, SimpleQueue
from typing import Any, Final, TextIO, cast

from msgspec import Struct, field

from steadlib.cli.console import standard_output, write_stderr_line

# A gateway allows 40 long-lived connections. Leave some for open web pages and for commands that
# have timed out.
MAX_THREADS: Final = 16


class CommandResult(Struct):
    """The captured output of a command, with its exit code or exception.

    `output` holds (is_stdout, text) tuples, where `is_stdout` is true for standard output. If both
    `exit_code` and `error` are None, the command timed out.
    """

    output: list[tuple[bool, str]] = field(default_factory=list)
    exit_code: int | None = None
    error: BaseException | None = None

    def show(self) -> None:
        for is_stdout, text in self.output:
            if is_stdout:
                with standard_output() as out:
                    out.write(text)
            else:
                write_stderr_line(text.removesuffix("\n"))


class ThreadState(threading.local):
    result: CommandResult | None = None


THREAD_STATE: Final = ThreadState()


class ThreadCapturingStream:
    """A stream proxy that redirects writes to the buffer of the current thread's command.

    Other attributes, such as the terminal width and color support, come from the wrapped stream.
    """

    def __init__(self, stream: TextIO, *, is_stdout: bool) -> None:
        self._stream, self._is_stdout = stream, is_stdout

    def write(self, text: str) -> int:
        if THREAD_STATE.result is None:
            return self._stream.write(text)
        if not isinstance(text, str):  # Click writes bytes to detect whether a stream is binary.
            raise TypeError("write() argument must be str")
        if text:
            THREAD_STATE.result.output.append((self._is_stdout, text))
        return len(text)

    def flush(self) -> None:
        if THREAD_STATE.result is None:
            self._stream.flush()

    def __getattr__(self, name: str) -> Any:
        return getattr(self._stream, name)


@contextmanager
def capture_stdout() -> Iterator[io.TextIOWrapper[io.BytesIO]]:
    """Capture this thread's standard output without affecting commands in other threads."""
    stream = io.TextIOWrapper(io.BytesIO(), encoding="utf-8", write_through=True)
    with redirect_stdout(cast(TextIO, ThreadCapturingStream(stream, is_stdout=True))):
        yield stream


def _wrap_stream(stream: TextIO | None, *, is_stdout: bool) -> TextIO:
    """Wrap a standard stream for capturing, unless it is missing or already wrapped."""
    if stream is None or isinstance(stream, ThreadCapturingStream):
        return cast(TextIO, stream)
    return cast(TextIO, ThreadCapturingStream(stream, is_stdout=is_stdout))


def run_in_threads(
    commands: Sequence[Callable[[], int]], timeout_s: float | None
) -> Iterator[tuple[int, CommandResult]]:
    """Run the commands in threads, and yield an (index, result) tuple as each one finishes.

    A command that exceeds the timeout is abandoned. Because its thread may still print, sys.stdout
    and sys.stderr remain wrapped after this function returns.
    """
    stdout, stderr = sys.stdout, sys.stderr
    sys.stdout = _wrap_stream(stdout, is_stdout=True)
    sys.stderr = _wrap_stream(stderr, is_stdout=stderr is stdout)
    waiting = deque(range(len(commands)))
    started_at: dict[int, float] = {}  # Maps the index of each running command to its start time.
    results: SimpleQueue[tuple[int, CommandResult]] = SimpleQueue()

    def run(command_index: int) -> None:
        THREAD_STATE.result = result = CommandResult()
        try:
            result.exit_code = commands[command_index]()
        except BaseException as error:  # noqa: BLE001  it is raised again in the main thread
            result.error = error
        results.put((command_index, result))

    while waiting or started_at:
        while waiting and len(started_at) < MAX_THREADS:
            index = waiting.popleft()
            started_at[index] = time.monotonic()
            # Use daemon threads so that an abandoned command does not prevent the process from
            # exiting.
            threading.Thread(target=run, args=(index,), daemon=True).start()
        # If no result arrives in time, the oldest command is reported with an empty result.
        index = next(iter(started_at))
        command_result = CommandResult()
        remaining_s = None
        if timeout_s is not None:
            remaining_s = max(0.0, started_at[index] + timeout_s - time.monotonic())
        with suppress(Empty):
            index, command_result = results.get(timeout=remaining_s)
        # A late result of an abandoned command is ignored.
        if started_at.pop(index, None) is not None:
            yield index, command_result
