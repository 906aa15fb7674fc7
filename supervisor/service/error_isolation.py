"""Contain unexpected errors so that they stop neither other services nor the supervisor.

When a service or a host component raises an unexpected error, the traceback is written to the
journal and the error appears in the service's status. Configuration values are redacted from both.
The failed operation is retried with increasing delays. The service's process keeps running and can
still be stopped and restarted.

Expected errors, such as disk failures or invalid configuration, are handled where they occur. Any
error that reaches this module is a bug in Stead, so this is the only place that catches every
exception type.
"""

from __future__ import annotations

import asyncio
import traceback
from collections.abc import Callable, Coroutine, Iterator
from contextlib import contextmanager
from typing import TYPE_CHECKING, Any, Final, Protocol

from steadlib.errors import ErrorCode, UnavailableError
from supervisor.base import clock
from supervisor.base.journal.writer import Journal
from supervisor.base.text import shorten_line
from supervisor.model.lifecycle.restart_backoff import get_restart_delay

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The number of characters kept from the end of a traceback. A journal of a few MiB can hold
# hundreds of tracebacks of this size.
TRACEBACK_MAX: Final = 8000
MESSAGE_MAX: Final = 300  # The maximum size in bytes of an exception message in a status.
ERROR_VISIBLE_S: Final = 300.0  # How long a service's status shows an error that has not recurred.


class HasJournal(Protocol):
    journal: Journal


def report(
    host: HasJournal,
    subject: str,
    operation: str,
    error: Exception,
    *,
    redact: Callable[[str], str] = str,
    kind: str = "service",
) -> str:
    """Write the traceback to the journal and return a one-line description of the error.

    `redact` redacts sensitive values from both.
    """
    if isinstance(error, UnavailableError) and error.error_code == ErrorCode.HOLDER_UNAVAILABLE:
        # This is not a bug. The holder was killed, and the next supervisor will continue.
        message = f"{operation}: {error.describe()}"
        host.journal.write(kind, subject, message, level="warning")
        return message
    summary = shorten_line(redact(f"{type(error).__name__}: {error}"), MESSAGE_MAX)
    message = (
        f"internal error in {operation}: {summary}; please report it with the traceback in "
        f"{host.journal.path}"
    )
    traceback_text = redact("".join(traceback.format_exception(error)))[-TRACEBACK_MAX:]
    host.journal.write(kind, subject, message, level="error", traceback=traceback_text)
    return message


class LoopErrorBoundary:
    """An error boundary for a loop over services or groups.

    An error in one item is reported once, and the loop continues with the other items.
    """

    def __init__(self, host: HasJournal, operation: str) -> None:
        self._host, self._operation = host, operation
        # The last error of each subject that is currently failing.
        self._reported: dict[str, str] = {}

    @contextmanager
    def guard(self, subject: str) -> Iterator[None]:
        try:
            yield
        except Exception as error:  # noqa: BLE001  The other items must still be handled.
            summary = f"{type(error).__name__}: {error}"
            if self._reported.get(subject) != summary:
                report(self._host, subject, self._operation, error)
            self._reported[subject] = summary
        else:
            self._reported.pop(subject, None)


class ErrorBoundary:
    """The error boundary of one service or host component.

    `kind` is the category of its journal entries.
    """

    def __init__(
        self,
        host: HostPort,
        name: str,
        redact: Callable[[str], str] = str,
        *,
        kind: str = "service",
    ) -> None:
        self._host = host
        self._name = name
        self._redact = redact
        self._kind = kind
        self._last_error = ""
        self._last_error_at = 0.0

    @property
    def recent_error(self) -> str:
        """The last error if it is recent, or an empty string."""
        return self._last_error if clock.now() - self._last_error_at < ERROR_VISIBLE_S else ""

    def report(self, operation: str, error: Exception) -> str:
        """Report an unexpected error and return its description."""
        self._last_error = report(
            self._host, self._name, operation, error, redact=self._redact, kind=self._kind
        )
        self._last_error_at = clock.now()
        self._host.changed.notify_all()
        return self._last_error

    @contextmanager
    def guard(self, operation: str) -> Iterator[None]:
        """Report and suppress any exception raised in the `with` block."""
        try:
            yield
        except Exception as error:  # noqa: BLE001  Other services must keep running.
            self.report(operation, error)

    def spawn(self, work: Callable[[], Coroutine[Any, Any, None]], name: str) -> asyncio.Task[None]:
        """Run `work` in a background task, restarting it after an unexpected error."""
        return self._host.tasks.create_task(
            self.run_with_retries(work, name), name=f"{self._name} {name}"
        )

    async def run_with_retries(
        self, work: Callable[[], Coroutine[Any, Any, None]], name: str
    ) -> None:
        """Run `work`, retrying with backoff until it finishes without an exception."""
        host = self._host
        failures = 0
        while True:
            started_at = clock.now()
            try:
                return await work()
            except Exception as error:  # noqa: BLE001  Other services must keep running.
                # A long run without errors resets the backoff.
                failures = 1 if clock.now() - started_at > ERROR_VISIBLE_S else failures + 1
                self.report(name, error)
            await asyncio.sleep(
                get_restart_delay(host.settings.backoff, failures, host.random_source.random())
            )
