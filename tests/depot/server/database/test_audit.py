"""Tests for tamper detection in the hash-chained audit log."""

from __future__ import annotations

from dataclasses import replace

from hypothesis import given
from hypothesis import strategies as st

from depot.server.database import audit
from depot.server.database.audit import AuditEntry


def build_log(count: int) -> list[tuple[AuditEntry, bytes]]:
    """Return a valid log as pairs of an entry and its hash."""
    rows, previous = [], audit.GENESIS
    for seq in range(1, count + 1):
        entry = AuditEntry(
            seq=seq,
            at_us=seq * 10,
            account="alice",
            action="package.publish",
            subject=f"acme/web/{seq}",
            detail={"size": seq},
        )
        previous = audit.hash_entry(previous, entry)
        rows.append((entry, previous))
    return rows


def get_head(rows: list[tuple[AuditEntry, bytes]]) -> tuple[int, bytes]:
    """Return the sequence number and hash of the last entry."""
    return (rows[-1][0].seq, rows[-1][1]) if rows else (0, audit.GENESIS)


@given(st.integers(0, 8))
def test_unmodified_log_is_valid(count: int) -> None:
    rows = build_log(count)
    assert audit.find_first_break(rows, get_head(rows)) is None


@given(st.integers(1, 8), st.data())
def test_modified_entry_is_identified(count: int, data: st.DataObject) -> None:
    rows = build_log(count)
    index = data.draw(st.integers(0, count - 1))
    edit = data.draw(
        st.sampled_from(
            [
                {"at_us": 0},
                {"account": "eve"},
                {"action": "x"},
                {"subject": "y"},
                {"detail": {"size": -1}},
            ]
        )
    )
    edited = [*rows]
    edited[index] = (replace(rows[index][0], **edit), rows[index][1])  # type: ignore[arg-type]
    problem = audit.find_first_break(edited, get_head(rows))
    assert problem is not None
    assert f"entry {index + 1} " in problem


@given(st.integers(1, 8), st.data())
def test_missing_entry_is_detected(count: int, data: st.DataObject) -> None:
    """A gap shows in the sequence numbers, and a missing last entry shows in the stored head."""
    rows = build_log(count)
    index = data.draw(st.integers(0, count - 1))
    assert audit.find_first_break(rows[:index] + rows[index + 1 :], get_head(rows)) is not None


def test_rehashing_a_modified_entry_invalidates_the_next_entry() -> None:
    rows = build_log(3)
    changed = replace(rows[1][0], account="eve")
    edited = [rows[0], (changed, audit.hash_entry(rows[0][1], changed)), rows[2]]
    problem = audit.find_first_break(edited, get_head(rows))
    assert problem is not None
    assert "entry 3 " in problem
