"""Tests of serializing the entries of a host backup and choosing which ones to restore."""

from __future__ import annotations

import pytest

from hart.toml import dumps, loads
from steadlib.errors import FormatError
from supervisor.model.host_file.entries import (
    EntryId,
    EntryKind,
    HostEntries,
    Value,
    describe_entries,
    parse,
    plan_restorations,
    render_entries,
)

FILE, PHOTO = (
    EntryId(EntryKind.FILE, "web.default", "tls.crt"),
    EntryId(EntryKind.FILE, "web.default", "photo.png"),
)
SECRET = EntryId(EntryKind.SECRET, "web.default", "db.password")
KEY, DOCUMENT = (
    EntryId(EntryKind.KEY, "", "acme-20260101000000.pub"),
    EntryId(EntryKind.DOCUMENT, "", "ring/operators"),
)
ACCOUNT, USER_TOML = (
    EntryId(EntryKind.ACCOUNT, "", "redis"),
    EntryId(EntryKind.USER_TOML, "", "web"),
)
ENTRIES: dict[EntryId, Value] = {
    KEY: "SIG-PUB-1\n",
    ACCOUNT: {"uid": 990, "group": "redis"},
    USER_TOML: b'# mine\nword = "a"\r\n',
    DOCUMENT: b"\x81\xa6",
    FILE: b"text\n",
    PHOTO: bytes(range(256)),
    SECRET: "hunter2",
}


def test_entries_round_trip_through_toml() -> None:
    """Text stays readable, and keys and accounts precede the entries that depend on them."""
    text = dumps(render_entries(ENTRIES))
    assert parse(loads(text, thing="host.toml"), "host.toml") == ENTRIES
    assert '"tls.crt" = "text\\n"' in text
    latin = {USER_TOML: 'word = "J\xfcrgen"'.encode("latin-1")}
    assert parse(loads(dumps(render_entries(latin)), thing="host.toml"), "host.toml") == latin
    assert [entry_id.kind for entry_id in parse(loads(text, thing="host.toml"), "host.toml")][
        :3
    ] == [
        "key",
        "account",
        "user_toml",
    ]


@pytest.mark.parametrize(
    "table",
    [
        'key = "x"',
        "[file]\na = 1",
        '[secret."web.default"]\na = 1',
        '[document]\n"ring/operators" = "not base64!"',
    ],
)
def test_a_damaged_table_is_an_error(table: str) -> None:
    with pytest.raises(FormatError, match=r"host\.toml"):
        parse(loads(table, thing="host.toml"), "host.toml")


def test_only_changed_or_missing_entries_are_restored() -> None:
    """Existing keys, accounts and documents are never replaced.

    A secret that only other hosts can read is skipped.
    """
    notes: list[str] = []
    present = HostEntries(
        values={
            KEY: "another",
            ACCOUNT: {},
            DOCUMENT: b"",
            FILE: b"old\n",
            USER_TOML: ENTRIES[USER_TOML],
        },
        read_errors={SECRET: "is not for this host"},
    )
    restorations = list(plan_restorations(ENTRIES, present, notes))
    assert [(restoration.entry_id, restoration.reason) for restoration in restorations] == [
        (FILE, "has different content"),
        (PHOTO, "is missing"),
    ]
    assert len(notes) == 1
    assert notes[0].startswith(
        "skipped secret db.password of web.default: is not for this host; "
        "on a host that can read the secret, run: stead config secret-readers"
    )


def test_entries_are_described_by_kind_and_name() -> None:
    assert describe_entries(ENTRIES) == (
        "account: redis; document: ring/operators; file: web.default/photo.png, "
        "web.default/tls.crt; key: acme-20260101000000.pub; secret: web.default/db.password; "
        "user.toml: web"
    )
