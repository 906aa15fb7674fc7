"""Tests for the node-users plan, which reconciles a host's Unix accounts with its configuration."""

import importlib.util
import json
import os
import subprocess
import sys
from pathlib import Path

import pytest

FILE = Path(__file__).parents[2] / "plans/node-users/app/node_users.py"
spec = importlib.util.spec_from_file_location("node_users", FILE)
users = importlib.util.module_from_spec(spec)
sys.modules["node_users"] = users
spec.loader.exec_module(users)
KEY, OTHER = "ssh-ed25519 AAAAC3Nz alice@laptop", "ssh-ed25519 AAAAC3Oo mallory@elsewhere"


def make_account(**overrides):
    defaults = {
        "uid": 2001,
        "gid": 2001,
        "comment": "",
        "home": "/home/alice",
        "shell": "/bin/bash",
        "groups": frozenset(),
        "locked": False,
    }
    return users.Account(**{**defaults, **overrides})


def find_differences(config, accounts=None, groups=None):
    system = users.System(accounts or {}, groups or {})
    return [
        (change.subject, change.difference)
        for change in users.differences({"groups": {}, "users": {}, **config}, system)
    ]


@pytest.mark.parametrize(
    ("user", "current", "difference"),
    [
        ({}, make_account(), None),
        ({"shell": "/bin/zsh"}, make_account(), "has shell '/bin/bash', not '/bin/zsh'"),
        ({"groups": ["deploy"]}, make_account(groups=frozenset({"sudo"})), "groups: +deploy -sudo"),
        ({"ssh_keys": [KEY]}, make_account(keys=(KEY, OTHER)), "SSH keys: 0 missing, 1 not listed"),
        ({"ssh_keys": [f"{KEY}\r", " ", " # her laptop"]}, make_account(keys=(KEY,)), None),
        (
            {"ssh_keys": [KEY]},
            # None means that the key file cannot be read safely.
            make_account(keys=None),
            "/home/alice/.ssh/authorized_keys is not a file of this user: links are not followed",
        ),
        ({"state": "locked"}, make_account(), "is not locked"),
        ({"state": "locked"}, make_account(locked=True), None),
        ({}, make_account(locked=True), "is locked"),
        ({"state": "absent"}, make_account(), "should not exist"),
        ({"state": "absent"}, None, None),
        ({}, None, "does not exist"),
        (
            {"state": "absent"},
            make_account(uid=33),
            "belongs to the system (uid 33) and is left alone",
        ),
    ],
)
def test_difference_from_configured_account_is_detected(user, current, difference):
    differences = find_differences(
        {"users": {"alice": user}}, {"alice": current} if current else {}
    )
    assert differences == ([("alice", difference)] if difference else [])


def test_unlisted_account_is_ignored():
    assert (
        find_differences(
            {"users": {"alice": {}}}, {"alice": make_account(), "carol": make_account(uid=2002)}
        )
        == []
    )


def test_a_group_of_the_system_is_not_changed():
    # The existing GID, 27, is in the system range.
    differences = find_differences({"groups": {"sudo": {"gid": 2000}}}, groups={"sudo": 27})
    _, message = differences[0]
    assert message.startswith("belongs to the system")


@pytest.fixture
def host(tmp_path):
    """Return a host with a private /etc, which useradd and related tools modify instead."""
    if os.geteuid() != 0:
        pytest.skip("useradd needs root, also with a prefix")
    etc = tmp_path / "etc"
    etc.mkdir()
    (tmp_path / "home").mkdir()
    for name, text in {
        "passwd": "root:x:0:0:root:/root:/bin/sh\ncarol:x:2002:2002::/home/carol:/bin/sh\n",
        "shadow": "root:*:1::::::\ncarol:!:1:0:99999:7:::\n",
        "group": "root:x:0:\nsudo:x:27:carol\ncarol:x:2002:\n",
        "gshadow": "root:*::\nsudo:*::carol\ncarol:!::\n",
        "login.defs": "UID_MIN 1000\nCREATE_HOME yes\n",
    }.items():
        (etc / name).write_text(text)
    return users.Host(tmp_path / "managed-users", str(tmp_path))


def apply(host, config):
    """Repair the accounts, and return the number of remaining differences and the log messages."""
    messages = []
    remaining = users.check(
        {"groups": {}, "users": {}, **config}, host, repair=True, say=messages.append
    )
    return remaining, messages


def test_account_is_created_repaired_locked_and_removed(host, tmp_path):
    alice = {
        "uid": 2001,
        "shell": "/bin/sh",
        "comment": "Alice",
        "groups": ["deploy", "sudo"],
        "ssh_keys": [KEY],
    }
    config = {"groups": {"deploy": {"gid": 2500}}, "users": {"alice": alice}}
    assert apply(host, config)[0] == 0
    created = host.read().users["alice"]
    assert (created.uid, created.comment, created.groups, created.keys) == (
        2001,
        "Alice",
        {"deploy", "sudo"},
        (KEY,),
    )
    keys = tmp_path / "home/alice/.ssh/authorized_keys"
    assert (keys.stat().st_mode & 0o777, keys.stat().st_uid) == (0o600, 2001)
    assert apply(host, config) == (0, [])

    keys.write_text(f"{KEY}\n{OTHER}\n")  # somebody adds a key by hand
    assert apply(host, config) == (0, ["alice: SSH keys: 0 missing, 1 not listed; repaired"])
    assert keys.read_text() == f"{KEY}\n"

    alice["state"] = "locked"
    assert apply(host, config)[0] == 0
    assert host.read().users["alice"].locked
    alice["state"] = "present"
    assert apply(host, config)[0] == 0
    assert not host.read().users["alice"].locked

    alice |= {"state": "absent", "remove_home": True}
    assert apply(host, config)[0] == 0
    assert set(host.read().users) == {"root", "carol"}
    assert not (tmp_path / "home/alice").exists()


def test_a_deleted_entry_locks_the_account_and_keeps_its_files(host, tmp_path):
    config = {"users": {"alice": {"ssh_keys": [KEY]}}}
    apply(host, config)
    assert apply(host, {})[0] == 0
    assert host.read().users["alice"].locked
    assert host.read().users["alice"].keys == (KEY,)
    assert not host.read().users["carol"].locked

    apply(host, config)
    assert not host.read().users["alice"].locked


def test_an_unmanaged_account_keeps_its_login(host):
    apply(host, {"users": {"carol": {"shell": "/bin/sh"}}})
    assert apply(host, {"users": {"carol": {"state": "unmanaged", "groups": []}}}) == (0, [])
    assert apply(host, {}) == (0, [])


def test_a_link_in_a_home_directory_is_not_followed(host, tmp_path):
    config = {"users": {"carol": {"ssh_keys": [KEY]}}}
    home, victim = tmp_path / "home/carol", tmp_path / "victim"
    (home / ".ssh").mkdir(parents=True)
    victim.write_text("root's\n")
    (home / ".ssh/authorized_keys").symlink_to(victim)
    remaining, messages = apply(host, config)
    assert remaining == 1
    assert "links are not followed" in messages[0]
    assert victim.read_text() == "root's\n"


def test_check_reports_and_changes_nothing(host, tmp_path):
    file = tmp_path / "users.json"
    file.write_text(
        json.dumps({"interval_s": 60, "repair": True, "groups": {}, "users": {"alice": {}}})
    )
    result = subprocess.run(
        [sys.executable, FILE, "--check", "--prefix", tmp_path, file],
        capture_output=True,
        text=True,
        check=False,
    )
    assert (result.returncode, result.stdout) == (1, "alice: does not exist\n")
    assert "alice" not in host.read().users
