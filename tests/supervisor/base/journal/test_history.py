"""Tests for reading the journal, the log of supervisor decisions that `stead why` displays."""

from __future__ import annotations

import json

import pytest
from click.testing import CliRunner

from hart.root import Root
from steadlib.errors import UsageError
from supervisor.base.journal.history import (
    MAX_CYCLE_LENGTH,
    JournalEntry,
    collapse_cycles,
    filter_entries,
    find_last_release,
    parse,
)
from supervisor.cli.services.why import parse_since, why
from supervisor.model.settings import Settings

NOON = 1_767_268_800.0  # 2026-01-01T12:00:00Z


def entry(subject: str, message: str, second: int = 0, **data: object) -> JournalEntry:
    return JournalEntry(
        at=f"2026-01-01T12:{second // 60:02}:{second % 60:02}Z",
        kind="service",
        subject=subject,
        message=message,
        data=data,
    )


def encode_entry(entry: JournalEntry) -> bytes:
    return json.dumps(
        {
            "at": entry.at,
            "kind": entry.kind,
            "subject": entry.subject,
            "because": entry.message,
            **entry.data,
        }
    ).encode()


def test_parse_returns_valid_entries_and_counts_invalid_lines() -> None:
    """A power failure can truncate a line, and manual edits can leave arbitrary content."""
    valid_entry = entry("web", "so", state="ready")
    lines = [
        encode_entry(valid_entry),
        b'{"at": "2026',
        b"[]",
        b"7",
        b'{"at": 1, "kind": "a", "subject": "b", "because": "c"}',
        b"[" * 100_000,
    ]
    entries, invalid_count = parse(lines)
    assert entries == [valid_entry]
    assert invalid_count == 5


def test_service_filter_includes_group_and_supervisor_entries() -> None:
    entries = [
        entry("supervisor", "up", 0),
        entry("web", "its spec says up", 1),
        entry("web-2", "another one", 2),
        entry("web.default", "version 2 is applied", 3),
        entry("supervisor", "stopping all services", 4),
    ]
    # The supervisor's "up" entry is omitted, because it precedes the service's first entry.
    assert [item.message for item in filter_entries(entries, "web")] == [
        "its spec says up",
        "version 2 is applied",
        "stopping all services",
    ]
    assert filter_entries(entries, None) == entries
    assert filter_entries(entries, "nobody") == [], (
        "supervisor entries alone must not match an unknown service"
    )
    assert [
        item.message for item in filter_entries(entries, "web", since="2026-01-01T12:00:02Z")
    ] == [
        "version 2 is applied",
        "stopping all services",
    ]


@pytest.mark.parametrize(
    ("text", "expected"),
    [
        ("10m", "2026-01-01T11:50:00Z"),
        ("1h30m", "2026-01-01T10:30:00Z"),
        ("1.5s", "2026-01-01T11:59:58Z"),
        ("2d", "2025-12-30T12:00:00Z"),
        ("2026-01-01", "2026-01-01T00:00:00Z"),
        ("2026-01-01T03:00", "2026-01-01T03:00:00Z"),
        ("2026-01-01T03:00:00+02:00", "2026-01-01T01:00:00Z"),
        # A duration that reaches back before 1970 sets no lower bound.
        ("99999999d", ""),
    ],
)
def test_since_accepts_durations_and_timestamps(text: str, expected: str) -> None:
    assert parse_since(text, NOON) == expected


@pytest.mark.parametrize("text", ["", "10", "m", "yesterday", "10m ago", "-5m", "2026-13-01"])
def test_since_rejects_invalid_values(text: str) -> None:
    with pytest.raises(UsageError):
        parse_since(text, NOON)


def make_crash_loop(cycles: int, at: int = 0) -> list[JournalEntry]:
    """Return the entries of a crash loop, with a different PID and delay in each cycle."""
    states = ("waiting", "spawning", "starting", "backoff")
    return [
        entry(
            "web", f"{state}, process {cycle}, in {cycle}.5 s", at + 4 * cycle + number, state=state
        )
        for cycle in range(cycles)
        for number, state in enumerate(states)
    ]


def test_crash_loop_is_collapsed_into_one_cycle() -> None:
    before, after = entry("web", "loaded", second=0), entry("web", "unloaded", second=900)
    lines = collapse_cycles([before, *make_crash_loop(cycles=100, at=1), after])
    assert [item.entry.state for item in lines] == [
        "",
        "waiting",
        "spawning",
        "starting",
        "backoff",
        "",
    ]
    # The first line of the cycle carries the counts: 100 repetitions of 4 states.
    assert (lines[1].repetitions, lines[1].cycle_length, lines[1].since) == (
        100,
        4,
        "2026-01-01T12:00:01Z",
    )
    assert lines[4].entry.message == "backoff, process 99, in 99.5 s", (
        "the last cycle must be shown"
    )
    assert (
        sum(item.repetitions * item.cycle_length for item in lines if item.repetitions > 1) == 400
    )


def test_repeated_entry_is_a_cycle_of_length_one() -> None:
    (collapsed,) = collapse_cycles(
        [entry("web", f"blocked for {second} s", second) for second in range(7)]
    )
    assert (collapsed.repetitions, collapsed.cycle_length) == (7, 1)


@pytest.mark.parametrize("cycles", [1, 2])
def test_one_or_two_repetitions_are_not_collapsed(cycles: int) -> None:
    entries = make_crash_loop(cycles)
    assert [item.entry for item in collapse_cycles(entries)] == entries


def test_collapsing_accounts_for_every_entry() -> None:
    """Each entry is either shown or counted in a cycle whose last repetition is shown."""
    entries = [
        *make_crash_loop(5),
        *make_crash_loop(2, at=100),
        *(entry("web", word, second=200) for word in "abcabcabcabd"),
        *make_crash_loop(3, at=300),
    ]
    lines = collapse_cycles(entries)
    # The first line of a cycle counts for all its entries, except for the `cycle_length - 1`
    # entries that follow as lines of their own. Every other line counts as one entry.
    assert sum(
        item.repetitions * item.cycle_length - (item.cycle_length - 1) for item in lines
    ) == len(entries)
    assert all(item.cycle_length <= MAX_CYCLE_LENGTH for item in lines)


def test_why_reads_current_and_rotated_journal_without_a_supervisor(
    tmp_path_factory: pytest.TempPathFactory,
) -> None:
    root = Root(tmp_path_factory.mktemp("why"))
    path = Settings(root=root).journal
    path.parent.mkdir(parents=True)
    path.with_name(f"{path.name}.1").write_bytes(
        encode_entry(entry("web", "its spec says up", 1, state="waiting")) + b"\n"
    )
    path.write_bytes(
        encode_entry(entry("web", "the ready \x1b[31mprobe passed", 2, state="ready"))
        + b'\n{"at": "20'
    )
    result = CliRunner().invoke(why, ["web", "--root", str(root.path)], catch_exceptions=False)
    *lines, conclusion = result.stdout.splitlines()
    assert lines == [
        "2026-01-01T12:00:01Z  waiting: its spec says up",
        "2026-01-01T12:00:02Z  ready: the ready \\x1b[31mprobe passed",
    ]
    assert "is not running" in conclusion
    assert "skipped unreadable lines: 1" in result.stderr
    rows = json.loads(
        CliRunner().invoke(why, ["web", "--json", "-n", "1", "--root", str(root.path)]).stdout
    )
    assert [(row["state"], row["subject"]) for row in rows] == [("ready", "web")]


def test_last_ready_release_is_found() -> None:
    """Invalid lines and the entries of other services are skipped."""
    lines = [
        (
            b'{"at": "1", "kind": "service", "subject": "web", "because": "", "state": '
            b'"ready", "release": "t/web/1/2"}'
        ),
        (
            b'{"at": "2", "kind": "service", "subject": "web", "because": "", "state": '
            b'"starting", "release": "t/web/2/2"}'
        ),
        (
            b'{"at": "3", "kind": "service", "subject": "db", "because": '
            b'"before \\"web\\"", "state": "ready", "release": "t/db/1/2"}'
        ),
        b'{"at": "4", "kind": "update", "subject": "web", "because": "no state"}',
        b'{"at": "5", "kind": "service", "subject": "web"',
    ]
    assert find_last_release(lines, "web", {"ready"}) == "t/web/1/2"
    assert find_last_release(lines, "web", {"ready", "starting"}) == "t/web/2/2"
    assert find_last_release(lines, "api", {"ready"}) == ""
