"""Execute state-changing remote commands at most once, even if the connection fails.

The caller assigns each command an ID. A repeated request with the same ID waits for the running
command or receives its result, so a caller can safely retry after losing its connection. The ID is
only valid for the same operator and the same request. A command keeps running if its caller
disconnects.

Results may contain secrets, so they are only cached for REMOTE_RESULT_S. The journal records the
start and end of each command, which prevents a repeat after the result has expired or the
supervisor has restarted.
"""

from __future__ import annotations

import asyncio
import json
from collections.abc import Awaitable, Callable
from typing import Any, Final

from msgspec import Struct

from steadlib.errors import ConflictError, LimitError, SteadError
from supervisor.base.journal.writer import Journal
from supervisor.model.messages.remote import CallOutcome

REMOTE_CALLS_MAX: Final = 64  # The maximum number of concurrent remote commands.
REMOTE_CALLS_KEPT: Final = 64  # The number of results cached for repeated requests.
# How long a result is cached. A client that loses its connection makes three attempts.
REMOTE_RESULT_S: Final = 120.0
JOURNAL_KIND: Final = "remote"  # The journal entry kind for remote commands.
# The outcomes of a command in the journal.
BEGUN = "begun"
DONE = "done"
FAILED = "failed"
INTERRUPTED: Final = "interrupted"  # The supervisor exited while the command was running.


class Call(Struct, frozen=True, kw_only=True):
    """The identifying details of a remote command.

    `description` describes the command and its author for the journal. `request_digest` is a digest
    of the operator and the request, and a retry only gets the result if it matches.
    """

    id: str
    subject: str
    description: str
    request_digest: bytes


class Calls:
    """The running and recently finished remote commands of a supervisor."""

    def __init__(self, journal: Journal) -> None:
        self._journal = journal
        self._calls: dict[str, tuple[Call, asyncio.Task[Any]]] = {}

    async def run_once(self, call: Call, work: Callable[[], Awaitable[Any]]) -> Any:
        """Run the command unless it has already been started, and return its result.

        Raise ConflictError if it ran earlier and the result is no longer cached.
        """
        original, task = self._calls.get(call.id, (call, None))
        if original.request_digest != call.request_digest:
            raise ConflictError(
                "this command",
                "has the same ID as a different command",
                next="run the command again to send it with a new ID",
            )
        if task is None:
            self._check_limit_and_evict()
            loop = asyncio.get_running_loop()
            task = loop.create_task(self._execute(call, work))
            self._calls[call.id] = call, task
            task.add_done_callback(
                lambda _: loop.call_later(REMOTE_RESULT_S, self._calls.pop, call.id, None)
            )
        return await asyncio.shield(task)

    def _check_limit_and_evict(self) -> None:
        done = [call_id for call_id, (_, task) in self._calls.items() if task.done()]
        if len(self._calls) - len(done) >= REMOTE_CALLS_MAX:
            raise LimitError(
                "remote commands",
                f"the limit of {REMOTE_CALLS_MAX} concurrent commands has been reached",
                next="try again later",
            )
        for call_id in done[: max(0, len(done) - REMOTE_CALLS_KEPT)]:
            del self._calls[call_id]

    async def _execute(self, call: Call, work: Callable[[], Awaitable[Any]]) -> Any:
        previous = await asyncio.to_thread(self.read_outcome, call.id)
        if previous.state:
            raise _build_repeat_error(previous)
        self._journal.write(JOURNAL_KIND, call.subject, call.description, id=call.id, outcome=BEGUN)
        try:
            result = await work()
        except Exception as error:
            cause = (
                str(error)
                if isinstance(error, SteadError)
                else f"bug: {type(error).__name__}: {error}"
            )
            self._journal.write(
                JOURNAL_KIND,
                call.subject,
                f"{call.description}: {cause}",
                id=call.id,
                outcome=FAILED,
            )
            raise
        self._journal.write(
            JOURNAL_KIND, call.subject, f"{call.description}: done", id=call.id, outcome=DONE
        )
        return result

    def read_outcome(self, call_id: str) -> CallOutcome:
        """Return the outcome of a command, even if it ran before the last restart.

        This method blocks while it reads the journal.
        """
        latest = CallOutcome(state=None)  # The journal has no entry for the command.
        encoded_id = json.dumps(call_id).encode()
        for raw in self._journal.lines():
            if encoded_id in raw:
                try:
                    line = json.loads(raw)
                except ValueError:  # A power failure truncated the line.
                    continue
                if line.get("kind") == JOURNAL_KIND and line.get("id") == call_id:
                    latest = CallOutcome(str(line.get("outcome")), str(line.get("because")))
        if latest.state == BEGUN and call_id not in self._calls:
            return CallOutcome(INTERRUPTED, latest.because)
        return latest


def _build_repeat_error(previous: CallOutcome) -> ConflictError:
    """Build the error for a command that was started earlier and will not be repeated."""
    if previous.state in (BEGUN, INTERRUPTED):
        cause = (
            f"was started before the supervisor restarted ({previous.because}) and will not be "
            "retried; it may have partially completed"
        )
    else:
        cause = f"has already been executed and will not be repeated: {previous.because}"
    return ConflictError(
        "this command", cause, next="check the current state first: stead svc status, stead why"
    )
