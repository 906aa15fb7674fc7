"""Keep a host's users, groups and SSH keys in sync with a configuration file.

    node_users.py FILE            check and repair periodically; SIGHUP reloads and checks now
    node_users.py --check FILE    print the differences and exit with 1 if there are any

A listed user gets exactly the listed supplementary groups and keys, and is locked when the entry is
deleted. Other users and groups, and accounts below FIRST_ID, are never changed. Accounts are locked
through their expiry date, which also blocks SSH keys. Keys are written without following symlinks,
because this program runs as root and users control their home directories.
"""

from __future__ import annotations

import argparse
import json
import os
import secrets
import signal
import subprocess
import sys
import threading
from collections.abc import Callable, Iterable, Iterator, Mapping
from contextlib import suppress
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any, Self

FIRST_ID = 1000  # Lower IDs are system accounts.
KEYS_MAX = 1 << 20


@dataclass(frozen=True)
class Account:
    """A user's current state. `keys` is None if the SSH keys cannot be read."""

    uid: int
    gid: int
    comment: str
    home: str
    shell: str
    groups: frozenset[str]
    locked: bool
    keys: tuple[str, ...] | None = ()


@dataclass(frozen=True)
class System:
    users: Mapping[str, Account]
    groups: Mapping[str, int]
    managed: frozenset[str] = frozenset()  # The users that an earlier configuration has listed.


@dataclass(frozen=True)
class Change:
    """A difference and the commands or keys that repair it. Without them, repair is manual."""

    subject: str
    difference: str
    commands: tuple[tuple[str, ...], ...] = ()
    keys: tuple[str, ...] | None = None


# --- Comparison


def differences(wanted: Mapping[str, Any], system: System) -> Iterator[Change]:
    """Yield the differences in the order in which they can be repaired."""
    for name, group in wanted["groups"].items():
        yield from group_differences(name, group.get("gid"), system)
    for name, user in wanted["users"].items():
        if user.get("state") == "unmanaged":
            continue
        account = system.users.get(name)
        if account is not None and account.uid < FIRST_ID:
            yield Change(name, f"belongs to the system (uid {account.uid}) and is left alone")
        elif user.get("state", "present") == "absent":
            if account is not None:
                yield plan_removal(name, account, home=user.get("remove_home", False))
        elif account is None:
            yield plan_creation(name, user, own_group=name not in system.groups)
        else:
            yield from user_differences(name, user, account)
    for name in list_deleted_users(wanted, system):
        yield Change(name, "is no longer listed", lock_commands(name, system.users[name]))


def list_deleted_users(wanted: Mapping[str, Any], system: System) -> list[str]:
    """Return the users who can still log in, although their entries have been deleted."""
    return [
        name
        for name in sorted(system.managed - wanted["users"].keys())
        if (account := system.users.get(name)) and account.uid >= FIRST_ID and not account.locked
    ]


def select_managed_users(wanted: Mapping[str, Any], system: System) -> frozenset[str]:
    """Return the users to remember. A deleted one is forgotten once the account is locked."""
    listed = [name for name, user in wanted["users"].items() if user.get("state") != "unmanaged"]
    return frozenset([*listed, *list_deleted_users(wanted, system)])


def group_differences(name: str, gid: int | None, system: System) -> Iterator[Change]:
    number = ("--gid", str(gid)) if gid is not None else ()
    if name not in system.groups:
        yield Change(f"group {name}", "does not exist", (("groupadd", *number, name),))
    elif system.groups[name] < FIRST_ID:
        yield Change(
            f"group {name}",
            f"belongs to the system (gid {system.groups[name]}): "
            "list it in a user's groups instead",
        )
    elif gid is not None and system.groups[name] != gid:
        yield Change(
            f"group {name}",
            f"has gid {system.groups[name]}, not {gid}",
            (("groupmod", *number, name),),
        )


def plan_creation(name: str, user: Mapping[str, Any], *, own_group: bool) -> Change:
    """Return the change that creates a user. The keys are added in a second pass."""
    options = [
        "--create-home",
        "--shell",
        user.get("shell", "/bin/bash"),
        "--comment",
        user.get("comment", ""),
    ]
    options += [] if own_group else ["--gid", name]
    options += ["--uid", str(user["uid"])] if "uid" in user else []
    options += ["--groups", ",".join(sorted(user["groups"]))] if user.get("groups") else []
    options += ["--expiredate", "1"] if user.get("state") == "locked" else []
    return Change(name, "does not exist", (("useradd", *options, name),))


def plan_removal(name: str, account: Account, *, home: bool) -> Change:
    return Change(
        name,
        "should not exist",
        (*kill_commands(account), ("userdel", *(("--remove",) if home else ()), name)),
    )


def kill_commands(account: Account) -> tuple[tuple[str, ...], ...]:
    """Return the commands that terminate all sessions of a locked or removed account."""
    return (("pkill", "-KILL", "-U", str(account.uid)),)


def lock_commands(name: str, account: Account) -> tuple[tuple[str, ...], ...]:
    return (("usermod", "--expiredate", "1", name), *kill_commands(account))


def user_differences(name: str, user: Mapping[str, Any], account: Account) -> Iterator[Change]:
    locked = user.get("state") == "locked"
    if locked and not account.locked:
        yield Change(name, "is not locked", lock_commands(name, account))
    elif account.locked and not locked:
        yield Change(name, "is locked", (("usermod", "--expiredate", "", name),))
    for attribute, option in (("uid", "--uid"), ("comment", "--comment"), ("shell", "--shell")):
        value, now = user.get(attribute), getattr(account, attribute)
        if value is not None and value != now:
            yield Change(
                name,
                f"has {attribute} {now!r}, not {value!r}",
                (("usermod", option, str(value), name),),
            )
    if "groups" in user and (wanted := frozenset(user["groups"])) != account.groups:
        change = [f"+{group}" for group in sorted(wanted - account.groups)] + [
            f"-{group}" for group in sorted(account.groups - wanted)
        ]
        yield Change(
            name,
            f"groups: {' '.join(change)}",
            (("usermod", "--groups", ",".join(sorted(wanted)), name),),
        )
    if "ssh_keys" in user:
        keys = parse_keys(user["ssh_keys"])
        if account.keys is None:
            yield Change(
                name,
                f"{account.home}/.ssh/authorized_keys is not a file of this user: "
                "links are not followed",
            )
        elif keys != account.keys:
            missing, extra = set(keys) - set(account.keys), set(account.keys) - set(keys)
            yield Change(
                name, f"SSH keys: {len(missing)} missing, {len(extra)} not listed", keys=keys
            )


def parse_keys(lines: Iterable[str]) -> tuple[str, ...]:
    """Return the keys, skipping blank lines and comments."""
    return tuple(key for line in lines if (key := line.strip()) and not key.startswith("#"))


# --- Host access


class Host:
    """A host's accounts. Tests set `prefix` to a directory that contains /etc and the homes.

    `managed_file` has the names of the users that the configuration has listed.
    """

    def __init__(self, managed_file: Path, prefix: str = "") -> None:
        self.prefix = prefix
        self._managed_file = managed_file

    def read(self) -> System:
        groups, members = {}, dict[str, set[str]]()
        for name, _, gid, names, *_ in self._rows("group", 4):
            groups[name] = int(gid)
            for member in filter(None, names.split(",")):
                members.setdefault(member, set()).add(name)
        expiry = {row[0]: row[7] for row in self._rows("shadow", 9)}
        users = {}
        for name, _, uid, gid, comment, home, shell, *_ in self._rows("passwd", 7):
            account = Account(
                int(uid),
                int(gid),
                comment.rstrip(","),
                home,
                shell,
                frozenset(members.get(name, ())),
                expiry.get(name) == "1",
            )
            users[name] = Account(
                **{**vars(account), "keys": self._keys(account) if account.uid >= FIRST_ID else ()}
            )
        return System(users, groups, self._read_managed())

    def _read_managed(self) -> frozenset[str]:
        try:
            return frozenset(self._managed_file.read_text().split())
        except FileNotFoundError:
            return frozenset()

    def record_managed(self, names: frozenset[str]) -> None:
        if names == self._read_managed():
            return
        temporary = self._managed_file.with_suffix(".new")
        with temporary.open("w") as file:
            file.writelines(f"{name}\n" for name in sorted(names))
            file.flush()
            os.fsync(file.fileno())
        temporary.replace(self._managed_file)

    def _rows(self, name: str, fields: int) -> list[list[str]]:
        text = Path(f"{self.prefix}/etc/{name}").read_text(errors="surrogateescape")
        return [row for line in text.splitlines() if len(row := line.split(":")) >= fields]

    def _keys(self, account: Account) -> tuple[str, ...] | None:
        try:
            with OpenDirectory(self.prefix + account.home, ".ssh") as directory:
                handle = os.open(
                    "authorized_keys",
                    os.O_RDONLY | os.O_NOFOLLOW | os.O_NONBLOCK,
                    dir_fd=directory.fd,
                )
                with open(handle, encoding="utf-8", errors="replace") as file:
                    lines = file.read(KEYS_MAX).splitlines()
        except FileNotFoundError:
            return ()
        except OSError:
            return None
        return parse_keys(lines)

    def repair(self, change: Change) -> str:
        """Apply a change and return an error message, or an empty string on success."""
        for command in change.commands:
            program, *rest = command
            if program == "pkill":
                if not self.prefix:
                    subprocess.run(command, check=False, capture_output=True)
                continue
            done = subprocess.run(
                [program, *(["--prefix", self.prefix] if self.prefix else []), *rest],
                check=False,
                capture_output=True,
                text=True,
            )
            if done.returncode:
                return f"{program} failed: {done.stderr.strip() or done.returncode}"
        if change.keys is not None:
            try:
                self._write_keys(self.read().users[change.subject], change.keys)
            except OSError as error:
                return f"the keys cannot be written: {error}"
        return "" if change.commands or change.keys is not None else "needs manual repair"

    def _write_keys(self, account: Account, keys: tuple[str, ...]) -> None:
        home = self.prefix + account.home
        with OpenDirectory(home) as directory, suppress(FileExistsError):
            os.mkdir(".ssh", 0o700, dir_fd=directory.fd)
        with OpenDirectory(home, ".ssh") as directory:
            # newly created
            if os.fstat(directory.fd).st_uid != account.uid and not any(os.scandir(directory.fd)):
                os.fchown(directory.fd, account.uid, account.gid)
            name = f".authorized_keys.{secrets.token_hex(8)}"
            handle = os.open(
                name,
                os.O_WRONLY | os.O_CREAT | os.O_EXCL | os.O_NOFOLLOW,
                0o600,
                dir_fd=directory.fd,
            )
            try:
                with open(handle, "w", encoding="utf-8") as file:
                    file.write("".join(f"{key}\n" for key in keys))
                    file.flush()
                    os.fchown(handle, account.uid, account.gid)
                    os.fsync(handle)
                os.rename(name, "authorized_keys", src_dir_fd=directory.fd, dst_dir_fd=directory.fd)
            except OSError:
                with suppress(OSError):
                    os.unlink(name, dir_fd=directory.fd)
                raise


@dataclass
class OpenDirectory:
    """A home directory or one of its subdirectories, opened without following symlinks."""

    home: str
    inside: str = ""
    fd: int = field(default=-1, init=False)

    def __enter__(self) -> Self:
        self.fd = os.open(self.home, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW)
        if self.inside:
            outer = self.fd
            try:
                self.fd = os.open(
                    self.inside, os.O_RDONLY | os.O_DIRECTORY | os.O_NOFOLLOW, dir_fd=outer
                )
            finally:
                os.close(outer)
        return self

    def __exit__(self, *_: object) -> None:
        os.close(self.fd)


# --- Command line


def check(
    wanted: Mapping[str, Any], host: Host, *, repair: bool, say: Callable[[str], None]
) -> int:
    """Report or repair the differences and return how many remain."""
    for _ in range(2 if repair else 1):  # The second pass adds the keys of new accounts.
        system = host.read()
        changes = list(differences(wanted, system))
        if not repair:
            for change in changes:
                say(f"{change.subject}: {change.difference}")
            return len(changes)
        host.record_managed(select_managed_users(wanted, system))
        left = 0
        for change in changes:
            error = host.repair(change)
            left += bool(error)
            say(f"{change.subject}: {change.difference}; {error or 'repaired'}")
    return left


def main() -> int:
    parser = argparse.ArgumentParser(
        description="Keep a host's users, groups and SSH keys in sync with FILE."
    )
    parser.add_argument("file", metavar="FILE", type=Path)
    parser.add_argument(
        "--check",
        action="store_true",
        help="Print the differences and exit with 1 if there are any.",
    )
    parser.add_argument(
        "--prefix",
        default="",
        help="Directory that contains /etc and the home directories [default: /].",
    )
    options = parser.parse_args()
    service_dir = options.file.absolute().parent.parent  # FILE is in its directory `config`.
    host = Host(service_dir / "var/managed-users", options.prefix)

    def say(text: str) -> None:
        print(text, flush=True)

    if options.check:
        return min(1, check(json.loads(options.file.read_text()), host, repair=False, say=say))
    again, end = threading.Event(), threading.Event()
    signal.signal(signal.SIGHUP, lambda *_: again.set())
    signal.signal(signal.SIGTERM, lambda *_: (end.set(), again.set()))
    reported: dict[str, None] = {}
    while not end.is_set():
        again.clear()
        wanted = json.loads(options.file.read_text())
        now: dict[str, None] = {}
        check(wanted, host, repair=wanted["repair"], say=now.setdefault)
        for line in now:
            if line not in reported:  # Log a persistent difference only once.
                say(line)
        reported = now
        again.wait(wanted["interval_s"])
    return 0


if __name__ == "__main__":
    sys.exit(main())
