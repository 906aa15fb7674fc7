"""Tests of backing up and restoring a host's local keys, files and user accounts."""

from __future__ import annotations

import stat
from pathlib import Path

import pytest

from hart.keys.cache import KeyCache, generate_signing_pair
from hart.root import Root
from steadlib.errors import FormatError
from supervisor.cli.backup.this_host import build_account_commands, read_local_entries, restore
from supervisor.model.host_file.entries import EntryId, EntryKind, Restoration, Value


def test_restored_account_keeps_its_uid_and_gid_if_they_are_free() -> None:
    """Service files are owned by these IDs.

    A missing primary group is created, but missing supplementary groups are skipped.
    """
    table = {
        "uid": 990,
        "gid": 991,
        "group": "redis",
        "groups": ["ssl", "absent"],
        "home": "/srv/redis",
        "shell": "/bin/false",
    }
    options = ["--home-dir", "/srv/redis", "--shell", "/bin/false", "--", "redis"]
    # `groups` and `uids` already exist on the host. Here, both original IDs are free.
    assert build_account_commands("redis", table, groups={"ssl": 5}, uids={0}) == [
        ["groupadd", "--system", "--gid", "991", "--", "redis"],
        ["useradd", "--system", "--gid", "redis", "--uid", "990", "--groups", "ssl", *options],
    ]
    # Both IDs are taken.
    assert build_account_commands("redis", table, groups={"other": 991}, uids={990}) == [
        ["groupadd", "--system", "--", "redis"],
        ["useradd", "--system", "--gid", "redis", *options],
    ]
    # The group already exists.
    assert build_account_commands("redis", table={}, groups={"redis": 7}, uids=()) == [
        ["useradd", "--system", "--gid", "redis", "--", "redis"]
    ]


def test_keys_and_user_toml_are_restored_into_another_root(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Restored files get restrictive permissions, and a revoked key stays revoked."""
    for name in ("STEAD_KEYS", "HAB_CACHE_KEY_PATH"):
        monkeypatch.delenv(name, raising=False)
    old, new = Root(tmp_path / "old"), Root(tmp_path / "new")
    pair, revoked = (
        generate_signing_pair("acme", "20260101000000"),
        generate_signing_pair("acme", "20250101000000"),
    )
    KeyCache(old.keys).store_pair(pair)
    KeyCache(old.keys).store(revoked.public)
    KeyCache(old.keys).revoke(revoked.key)
    old.user_config("web").parent.mkdir(parents=True)
    old.user_config("web").write_text('password = "hunter2"\n')
    old.user_config("old").parent.mkdir(parents=True)
    # A file that is not valid UTF-8 must not prevent the backup.
    old.user_config("old").write_bytes('word = "J\xfcrgen"'.encode("latin-1"))
    for directory in (old.keys / "channels/depot.example.org", old.channels):
        directory.mkdir(parents=True)
        (directory / "acme.stable.json").write_text("{}")
    entries: dict[EntryId, Value] = read_local_entries(old, [])
    assert [entry_id.name for entry_id in entries if entry_id.kind is EntryKind.CHANNEL_STATE] == [
        "signed/depot.example.org/acme.stable.json",
        "followed/acme.stable.json",
    ]
    # The key pair, the revoked public key and its revocation.
    assert len([entry_id for entry_id in entries if entry_id.kind is EntryKind.KEY]) == 4
    for entry_id, value in entries.items():
        restore(new, Restoration(entry_id, value, "is missing"))
    assert read_local_entries(new, []) == entries
    assert (new.keys / "channels/depot.example.org/acme.stable.json").read_text() == "{}"
    with pytest.raises(FormatError):
        restore(
            new,
            Restoration(
                EntryId(EntryKind.CHANNEL_STATE, "", "followed/../../x.json"), b"{}", "is missing"
            ),
        )
    assert stat.S_IMODE((new.keys / f"{pair.key}.sig.key").stat().st_mode) == 0o400
    assert stat.S_IMODE(new.user_config("web").stat().st_mode) == 0o600
