"""Determine the user, groups and environment with which a service and its hooks run.

Switching users requires CAP_SETUID, CAP_SETGID and CAP_CHOWN. Without these capabilities, services
run as the supervisor's user.

A missing user is an error, so that a service never gets more privileges than intended. The
exception is `hab`, the default user of packages, which falls back to the supervisor's user with a
notice.

A service inherits only the environment variables in `INHERITED_VARIABLES`, so tokens and keys do
not leak to it.
"""

from __future__ import annotations

import grp
import os
import pwd
import sys
from collections.abc import Collection, Mapping
from contextlib import suppress
from dataclasses import dataclass, field, replace
from pathlib import Path
from typing import Any

from steadlib.errors import ErrorCode, ServiceError

HABITAT_USER = "hab"
# Bit numbers in a capability mask. See capabilities(7).
CAP_CHOWN, CAP_SETGID, CAP_SETUID = 0, 6, 7
# LC_* variables are inherited too. PATH is appended to the package's own PATH.
INHERITED_VARIABLES = frozenset({"LANG", "LANGUAGE", "TZ", "PATH"})
DEFAULT_PATH = "/usr/local/sbin:/usr/local/bin:/usr/sbin:/usr/bin:/sbin:/bin"


@dataclass(frozen=True, slots=True, kw_only=True)
class Account:
    """The user and group of a service and its hooks.

    A `uid` of None means the supervisor's own user.
    """

    user: str
    group: str
    home: str
    uid: int | None = None
    gid: int | None = None
    groups: tuple[int, ...] = ()
    notice: str = field(default="", compare=False)  # A message for the operator.
    # Why the service runs as root, phrased to follow the verb "run".
    root_reason: str = field(default="", compare=False)
    # The replacement for ~/.cache, if the user has no home directory of its own.
    cache_dir: str = field(default="", compare=False)

    def get_popen_arguments(self) -> dict[str, Any]:
        """Return the keyword arguments that start a subprocess under this account."""
        if self.uid is None:
            return {}
        return {"user": self.uid, "group": self.gid, "extra_groups": list(self.groups)}

    @property
    def owner(self) -> list[int] | None:
        """The UID and GID for the service's files, or None for the supervisor's user."""
        return None if self.uid is None or self.gid is None else [self.uid, self.gid]


def can_switch_user() -> bool:
    """Return whether this process has the capabilities needed to switch users."""
    if sys.platform != "linux":
        return False
    for line in Path("/proc/self/status").read_text().splitlines():
        if line.startswith("CapEff:"):
            effective = int(line.split()[1], 16)
            return all(
                effective >> capability & 1 for capability in (CAP_CHOWN, CAP_SETGID, CAP_SETUID)
            )
    return False


def get_current_account() -> Account:
    """Return the account of the current process."""
    try:
        entry = pwd.getpwuid(os.geteuid())
        user, home = entry.pw_name, entry.pw_dir
    except KeyError:  # In a container, the UID may have no passwd entry.
        user, home = str(os.geteuid()), "/"
    try:
        group = grp.getgrgid(os.getegid()).gr_name
    except KeyError:
        group = str(os.getegid())
    return Account(user=user, group=group, home=home)


def has_writable_home(account: Account) -> bool:
    """Return whether an account can keep a cache in its home directory."""
    for directory in (Path(account.home, ".cache"), Path(account.home)):
        with suppress(OSError):
            if account.uid in (None, 0, directory.stat().st_uid) and os.access(directory, os.W_OK):
                return True
    return False


def get_user_name(uid: int) -> str:
    """Return the name of a user, or `user UID` if the UID has no name."""
    try:
        return pwd.getpwuid(uid).pw_name
    except KeyError:
        return f"user {uid}"


def resolve_account(svc_user: str | None, svc_group: str | None, *, can_switch: bool) -> Account:
    """Return the account for a package's user and group.

    If `can_switch` is false, return the current account. Raise ServiceError if a user other than
    the default is missing.
    """
    user = svc_user or HABITAT_USER
    group = svc_group or user
    if not can_switch:
        current = get_current_account()
        is_unexpectedly_root = os.geteuid() == 0 and user != current.user
        reason = f"as {current.user}, not as {user}: the supervisor does not change users"
        return (
            replace(current, notice=f"runs {reason}", root_reason=reason)
            if is_unexpectedly_root
            else current
        )
    if missing_error := find_missing_account_error(user, group):
        if user != HABITAT_USER:
            raise missing_error
        current = get_current_account()
        reason = f"as {current.user}: {missing_error.thing} {missing_error.cause}"
        return replace(
            current,
            notice=f"runs {reason}; {missing_error.next}",
            root_reason=reason if os.geteuid() == 0 else "",
        )
    entry = pwd.getpwnam(user)
    group_entry = grp.getgrnam(group)
    if entry.pw_uid == os.geteuid():
        return get_current_account()
    return Account(
        user=user,
        group=group,
        home=entry.pw_dir,
        uid=entry.pw_uid,
        gid=group_entry.gr_gid,
        groups=tuple(os.getgrouplist(user, group_entry.gr_gid)),
    )


def describe_missing_default_user(*, can_switch: bool) -> str:
    """Return a notice if the default user is needed but missing, or else ""."""
    missing_error = find_missing_account_error(HABITAT_USER, HABITAT_USER) if can_switch else None
    if not missing_error:
        return ""
    return (
        f"{missing_error.thing} {missing_error.cause}, so packages without a user run as "
        f"{get_current_account().user}; {missing_error.next}"
    )


def find_missing_account_error(user: str, group: str) -> ServiceError | None:
    """Return an error with the command to create a missing user or group, or None."""
    with suppress(KeyError):  # A missing user is handled below this block.
        pwd.getpwnam(user)
        with suppress(KeyError):
            grp.getgrnam(group)
            return None
        return ServiceError(
            f"group {group}",
            "does not exist on this host",
            next=f"create it: groupadd --system {group}",
            error_code=ErrorCode.MISSING_ACCOUNT,
        )
    # The user is missing. The suggested command also creates the group if necessary.
    command = f"useradd --system --gid {group} {user}"
    try:
        grp.getgrnam(group)
    except KeyError:
        command = (
            f"useradd --system --user-group {user}"
            if user == group
            else f"groupadd --system {group} && {command}"
        )
    return ServiceError(
        f"user {user}",
        "does not exist on this host",
        next=f"create it: {command}",
        error_code=ErrorCode.MISSING_ACCOUNT,
    )


def clean_environment(
    environ: Mapping[str, str], account: Account, *, extra_names: Collection[str] = ()
) -> dict[str, str]:
    """Return the environment that a service inherits.

    `extra_names` lists additional variables to keep. Give them in uppercase, and they match in any
    case.
    """
    inherited = {
        name: value
        for name, value in environ.items()
        if name in INHERITED_VARIABLES or name.upper() in extra_names or name.startswith("LC_")
    }
    if account.cache_dir:
        inherited["XDG_CACHE_HOME"] = account.cache_dir
    return {
        "PATH": DEFAULT_PATH,
        **inherited,
        "USER": account.user,
        "LOGNAME": account.user,
        "HOME": account.home,
        "SHELL": "/bin/sh",
    }
