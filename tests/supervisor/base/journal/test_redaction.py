"""Tests for redacting configuration values in quoted service output.

Each value is replaced by a placeholder such as `{{cfg.db.host}}`, and restored for administrators.
"""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from steadlib.errors import ServiceError
from supervisor.base.journal.history import parse
from supervisor.base.journal.redaction import MAX_REDACTED_VALUES, Redactor, restore_values
from supervisor.base.journal.writer import Journal

# Each configuration value, mapped to its key.
SETTINGS = {"db.internal": "db.host", "db.internal.example": "db.name", "5432": "db.port"}
ORIGINAL = "cannot reach db.internal:5432, nor db.internal.example"
REDACTED = "cannot reach {{cfg.db.host}}:{{cfg.db.port}}, nor {{cfg.db.name}}"


def test_values_are_replaced_by_placeholders_and_can_be_restored() -> None:
    redactor = Redactor()
    assert redactor.redact(ORIGINAL, SETTINGS) == REDACTED
    assert redactor.restore([{"because": f"web: {REDACTED}", "pid": 7}]) == [
        {"because": f"web: {ORIGINAL}", "pid": 7}
    ]
    assert Redactor().restore(REDACTED) == REDACTED, "another host cannot restore the values"
    assert (
        redactor.redact("nothing of it", SETTINGS)
        == redactor.restore("nothing of it")
        == "nothing of it"
    )


def test_changed_setting_gets_a_new_placeholder() -> None:
    """Otherwise, an old message would be restored with the new value."""
    redactor = Redactor()
    before, after = (
        redactor.redact("no route to old", {"old": "host"}),
        redactor.redact("no route to new", {"new": "host"}),
    )
    assert (before, after) == ("no route to {{cfg.host}}", "no route to {{cfg.host~2}}")
    assert redactor.restore([before, after]) == ["no route to old", "no route to new"]
    assert redactor.redact("no route to old", {"old": "host"}) == before


def test_the_number_of_kept_values_is_limited() -> None:
    redactor = Redactor()
    placeholders = [
        redactor.redact(f"value-{number}", {f"value-{number}": "key"})
        for number in range(MAX_REDACTED_VALUES + 1)
    ]
    # The oldest value has been evicted, so its placeholder stays.
    assert redactor.restore(placeholders[0]) == placeholders[0]
    assert redactor.restore(placeholders[-1]) == f"value-{MAX_REDACTED_VALUES}"


def test_journal_can_restore_values_but_log_output_stays_redacted(
    tmp_path: Path,
) -> None:
    with (tmp_path / "log").open("w+") as log:
        journal = Journal(tmp_path / "journal.jsonl", echo=log)
        journal.write("service", "web", journal.redactor.redact(ORIGINAL, SETTINGS))
        log.seek(0)
        assert log.read() == f"web: {REDACTED}\n"
    lines = list(journal.lines())
    # parse() returns (entries, invalid line count), so [0][0] is the first entry.
    assert [parse(lines, restore=restore)[0][0].message for restore in (True, False)] == [
        ORIGINAL,
        REDACTED,
    ]
    assert parse(lines, restore=False)[0][0].data == {}
    # The file stores the message under the key `because`.
    assert ORIGINAL not in json.loads(lines[0])["because"]


@pytest.mark.asyncio
async def test_results_progress_and_errors_are_restored() -> None:
    redactor, progress = Redactor(), list[str]()
    redacted = redactor.redact(ORIGINAL, SETTINGS)

    async def succeed(say: object) -> str:
        assert callable(say)
        say(redacted)
        return redacted

    async def fail(_: object) -> str:
        raise ServiceError("service web", redacted, next=redacted)

    assert (await redactor.run_unredacted(succeed, progress.append), progress) == (
        ORIGINAL,
        [ORIGINAL],
    )
    with pytest.raises(ServiceError) as caught:
        await redactor.run_unredacted(fail, progress.append)
    # `next` is the error's suggested next step.
    assert (caught.value.cause, caught.value.next) == (ORIGINAL, ORIGINAL)


def test_unknown_placeholders_are_left_unchanged() -> None:
    assert (
        restore_values("{{cfg.x}} {{cfg.}} {{pkg.path}}", {"{{cfg.y}}": "1"})
        == "{{cfg.x}} {{cfg.}} {{pkg.path}}"
    )
