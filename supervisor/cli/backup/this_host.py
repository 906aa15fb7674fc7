"""Read and restore the backup entries that are local files and system users.

entries.py lists the kinds of entries. A *channel state* is the signed list of the releases in a
package channel. These operations do not need a running supervisor.
"""

from __future__ import annotations

import grp
import os
import pwd
from collections.abc import Iterable, Iterator, Mapping
from contextlib import suppress
from pathlib import Path
from typing import Any

from hart.keys.cache import KeyCache, parse_key
from hart.keys.format import KeyName
from hart.metafiles import read_bounded
from hart.root import Root
from steadlib.errors import FormatError, ServiceError
from steadlib.files import make_dirs, translate_os_errors, write_atomic
from steadlib.limits import CHANNEL_STATE_MAX, KEY_TEXT_MAX, TOML_MAX
from steadlib.linux.program import run_program
from steadlib.linux.service_user import COMMENT_PREFIX
from supervisor.model.host_file.entries import EntryId, EntryKind, Restoration, Value
from supervisor.model.spec.spec import validate_service_name

REVOKED_SUFFIX = ".revoked"  # The file suffix that marks a key as no longer trusted.
LOCAL_KINDS = frozenset(
    {EntryKind.KEY, EntryKind.CHANNEL_STATE, EntryKind.ACCOUNT, EntryKind.USER_TOML}
)


def read_local_entries(root: Root, accounts: Iterable[str]) -> dict[EntryId, Value]:
    """Return the entries for the host's keys and files, and for the accounts that exist."""
    return {
        **dict(read_keys(get_key_cache(root))),
        **dict(read_channel_states(root)),
        **dict(read_user_configs(root)),
        **dict(read_users(accounts)),
    }


def get_key_cache(root: Root) -> KeyCache:
    return KeyCache.choose(root, os.environ)


def read_keys(cache: KeyCache) -> Iterator[tuple[EntryId, Value]]:
    with translate_os_errors(cache.path):
        for entry in cache.list():
            if not entry.problem:
                text = (read_bounded(entry.path, KEY_TEXT_MAX) or b"").decode()
                yield EntryId(EntryKind.KEY, "", entry.path.name), text
        for path in sorted(cache.path.glob(f"*{REVOKED_SUFFIX}")):
            yield EntryId(EntryKind.KEY, "", path.name), ""


def get_state_directories(root: Root) -> dict[str, Path]:
    """Return the directories for the states of locally signed and of followed channels."""
    return {"signed": get_key_cache(root).path / "channels", "followed": root.channels}


def read_channel_states(root: Root) -> Iterator[tuple[EntryId, Value]]:
    for name, directory in get_state_directories(root).items():
        with translate_os_errors(directory):
            for path in sorted(directory.rglob("*.json")):
                data = read_bounded(path, CHANNEL_STATE_MAX) or b""
                yield (
                    EntryId(EntryKind.CHANNEL_STATE, "", f"{name}/{path.relative_to(directory)}"),
                    data,
                )


def get_state_path(root: Root, name: str) -> Path:
    """Return the path of a channel state file.

    Raise FormatError if the name points outside the state directories.
    """
    directory, *parts = name.split("/")
    directories = get_state_directories(root)
    has_unsafe_part = any(part in ("", ".", "..") for part in parts)
    if directory not in directories or not parts or has_unsafe_part:
        raise FormatError(
            f"signed state {name[:80]!r}", "does not match DIRECTORY/ORIGIN.CHANNEL.json"
        )
    return directories[directory].joinpath(*parts)


def read_user_configs(root: Root) -> Iterator[tuple[EntryId, Value]]:
    """Yield the raw content of each service's user.toml.

    The files are not parsed, so an invalid file does not prevent a backup of the others.
    """
    with translate_os_errors(root.path):
        for path in sorted(root.path.glob("user/*/config/user.toml")):
            service_name = path.parent.parent.name
            yield (
                EntryId(EntryKind.USER_TOML, "", service_name),
                read_bounded(path, TOML_MAX) or b"",
            )


def read_users(accounts: Iterable[str]) -> Iterator[tuple[EntryId, Value]]:
    """Yield an entry for each existing system user, with the attributes for `useradd`.

    Without root privileges, services cannot run as other users, so every account is reported as
    present.
    """
    for name in accounts:
        if os.geteuid() != 0:
            yield EntryId(EntryKind.ACCOUNT, "", name), {}
            continue
        with suppress(KeyError):
            user = pwd.getpwnam(name)
            group = grp.getgrgid(user.pw_gid).gr_name
            extra_groups = [
                group_entry.gr_name
                for group_entry in grp.getgrall()
                if name in group_entry.gr_mem and group_entry.gr_name != group
            ]
            table = {
                "uid": user.pw_uid,
                "group": group,
                "gid": user.pw_gid,
                "groups": extra_groups,
                "home": user.pw_dir,
                "shell": user.pw_shell,
            }
            if user.pw_gecos.startswith(COMMENT_PREFIX):  # This marks an isolated service's user.
                table["comment"] = user.pw_gecos
            yield EntryId(EntryKind.ACCOUNT, "", name), table


def restore(root: Root, restoration: Restoration) -> None:
    """Restore one entry on this host."""
    name, value = restoration.entry_id.name, restoration.value
    match restoration.entry_id.kind:
        case EntryKind.ACCOUNT:
            assert isinstance(value, Mapping)
            for command in build_account_commands(
                name, value, read_system_groups(), {user.pw_uid for user in pwd.getpwall()}
            ):
                run_account_command(command)
        case EntryKind.KEY if name.endswith(REVOKED_SUFFIX):
            get_key_cache(root).revoke(KeyName.parse(name.removesuffix(REVOKED_SUFFIX)))
        case EntryKind.KEY:
            assert isinstance(value, str)
            get_key_cache(root).store(parse_key(value.encode(), thing=f"key {name}"))
        case EntryKind.CHANNEL_STATE:
            assert isinstance(value, bytes)
            path = get_state_path(root, name)
            make_dirs(path.parent)
            write_atomic(path, value)
        case EntryKind.USER_TOML:
            assert isinstance(value, bytes)
            path = root.user_config(validate_service_name(name))
            make_dirs(path.parent, mode=0o755)
            write_atomic(path, value, mode=0o600)
        case _:
            # The other kinds are restored through the supervisor.
            raise AssertionError(restoration.entry_id)


def read_system_groups() -> dict[str, int]:
    return {group.gr_name: group.gr_gid for group in grp.getgrall()}


def build_account_commands(
    name: str, table: Mapping[str, Any], groups: Mapping[str, int], uids: Iterable[int]
) -> list[list[str]]:
    """Return the commands that create a user and its primary group.

    The original UID and GID are reused if they are free, because they own the services' files.
    """
    uid = table.get("uid")
    gid = table.get("gid")
    group = str(table.get("group", name))
    commands = []
    if group not in groups:
        gid_option = ["--gid", str(gid)] if gid is not None and gid not in groups.values() else []
        commands.append(["groupadd", "--system", *gid_option, "--", group])
    options = ["--gid", group]
    if uid is not None and uid not in uids:
        options += ["--uid", str(uid)]
    extra_groups = [group_name for group_name in table.get("groups", ()) if group_name in groups]
    if extra_groups:
        options += ["--groups", ",".join(extra_groups)]
    for option, key in (("--home-dir", "home"), ("--shell", "shell"), ("--comment", "comment")):
        if table.get(key):
            options += [option, str(table[key])]
    return [*commands, ["useradd", "--system", *options, "--", name]]


def run_account_command(command: list[str]) -> None:
    """Run an account command, and raise ServiceError with its output if it fails."""
    result = run_program(command)
    if result.is_missing:
        raise ServiceError(
            f"user {command[-1]}",
            f"cannot be created: {command[0]} is not installed on this host",
            next="create the user manually",
        )
    if not result.ok:
        raise ServiceError(
            f"user {command[-1]}", f"was not created: {result.reason}", next=" ".join(command)
        )
