"""Tests for `Calls`, which runs each remote command at most once and journals its outcome."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from steadlib.errors import ConflictError, LimitError
from supervisor.base.journal import history
from supervisor.base.journal.writer import Journal
from supervisor.model.messages.remote import CallOutcome
from supervisor.ring.remote_commands.calls import REMOTE_CALLS_MAX, Call, Calls

pytestmark = pytest.mark.asyncio


def make_call(call_id: str, description: str = "restart, by ann") -> Call:
    return Call(
        id=call_id, subject="web", description=description, request_digest=description.encode()
    )


class FakeCommand:
    """A fake command that blocks until `may_finish` is set and returns how often it has run."""

    def __init__(self) -> None:
        self.run_count, self.started, self.may_finish = 0, asyncio.Event(), asyncio.Event()

    async def __call__(self) -> int:
        self.started.set()
        await self.may_finish.wait()
        self.run_count += 1
        return self.run_count


async def test_a_repeated_request_joins_the_command_or_gets_its_result(tmp_path: Path) -> None:
    calls, command = Calls(Journal(tmp_path / "journal")), FakeCommand()
    first, second = (
        asyncio.ensure_future(calls.run_once(make_call("a"), command)) for _ in range(2)
    )
    await asyncio.sleep(0)
    command.may_finish.set()
    assert await asyncio.gather(first, second) == [1, 1]
    assert await calls.run_once(make_call("a"), command) == 1
    assert await calls.run_once(make_call("b"), command) == 2


async def test_command_continues_after_its_caller_disconnects(tmp_path: Path) -> None:
    journal = Journal(tmp_path / "journal")
    calls, command = Calls(journal), FakeCommand()
    caller = asyncio.ensure_future(calls.run_once(make_call("a"), command))
    await command.started.wait()
    caller.cancel()
    await asyncio.wait([caller])
    assert calls.read_outcome("a") == CallOutcome("begun", "restart, by ann")
    command.may_finish.set()
    assert await calls.run_once(make_call("a"), command) == 1
    # The outcome survives a supervisor restart.
    assert Calls(journal).read_outcome("a") == CallOutcome("done", "restart, by ann: done")


async def test_call_id_cannot_be_reused_for_another_command_or_operator(tmp_path: Path) -> None:
    """Any reader of the journal knows the IDs, and a result may contain a token."""
    calls, command = Calls(Journal(tmp_path / "journal")), FakeCommand()
    command.may_finish.set()
    assert await calls.run_once(make_call("a"), command) == 1
    with pytest.raises(ConflictError, match="has the same ID as a different command"):
        await calls.run_once(make_call("a", "restart, by bob"), command)


async def test_command_is_not_repeated_after_a_supervisor_restart(tmp_path: Path) -> None:
    """A caller may retry because the restart closed its connection."""
    journal, command = Journal(tmp_path / "journal"), FakeCommand()
    first = asyncio.ensure_future(Calls(journal).run_once(make_call("a"), command))
    await command.started.wait()
    with pytest.raises(ConflictError, match="may have partially completed"):
        await Calls(journal).run_once(make_call("a"), command)
    command.may_finish.set()
    assert await first == 1
    with pytest.raises(
        ConflictError,
        match="has already been executed and will not be repeated: restart, by ann: done",
    ):
        await Calls(journal).run_once(make_call("a"), command)
    assert command.run_count == 1


async def test_unexpected_exception_is_recorded_as_a_failure(tmp_path: Path) -> None:
    calls = Calls(Journal(tmp_path / "journal"))

    async def fail() -> None:
        raise ZeroDivisionError

    with pytest.raises(ZeroDivisionError):
        await calls.run_once(make_call("a"), fail)
    assert calls.read_outcome("a").state == "failed"


async def test_a_failure_is_recorded_with_its_reason(tmp_path: Path) -> None:
    calls = Calls(Journal(tmp_path / "journal"))

    async def refuse() -> None:
        raise ConflictError("web", "is stopping")

    for _ in range(2):
        with pytest.raises(ConflictError):
            await calls.run_once(make_call("a"), refuse)
    assert calls.read_outcome("a") == CallOutcome("failed", "restart, by ann: web is stopping")
    # An unknown call has no state.
    assert calls.read_outcome("b") == CallOutcome(None)


async def test_concurrent_commands_are_limited(tmp_path: Path) -> None:
    calls, command = Calls(Journal(tmp_path / "journal")), FakeCommand()
    waiting = [
        asyncio.ensure_future(calls.run_once(make_call(str(number)), command))
        for number in range(REMOTE_CALLS_MAX)
    ]
    await asyncio.sleep(0)
    with pytest.raises(LimitError):
        await calls.run_once(make_call("more"), command)
    command.may_finish.set()
    assert len(await asyncio.gather(*waiting)) == REMOTE_CALLS_MAX
    assert await calls.run_once(make_call("more"), command) == REMOTE_CALLS_MAX + 1


async def test_unfinished_command_in_the_journal_is_reported_as_interrupted(tmp_path: Path) -> None:
    """The supervisor exited during the command, so the command is no longer in progress."""
    journal = Journal(tmp_path / "journal.jsonl")
    journal.write("remote", "web", "restart, by ann", id="a", outcome="begun")
    assert Calls(journal).read_outcome("a") == CallOutcome("interrupted", "restart, by ann")


async def test_configuration_values_in_errors_are_redacted_in_the_journal(tmp_path: Path) -> None:
    """The caller gets the full error, but any viewer can read the journal and the outcome."""
    journal = Journal(tmp_path / "journal")
    redacted = journal.redactor.redact("cannot reach db.example.org", {"db.example.org": "db.host"})

    async def fail() -> None:
        with journal.redactor.restore_in_errors():
            raise ConflictError("service web", redacted)

    calls = Calls(journal)
    with pytest.raises(ConflictError) as caught:
        await calls.run_once(make_call("a"), fail)
    assert caught.value.cause == "cannot reach db.example.org"
    assert calls.read_outcome("a") == CallOutcome(
        "failed", "restart, by ann: service web cannot reach {{cfg.db.host}}"
    )
    lines = list(journal.lines())
    assert "db.example.org" not in str(history.parse(lines, restore=False))
    assert "db.example.org" in str(history.parse(lines))
