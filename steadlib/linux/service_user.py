"""Create and find the system users of isolated services.

Each such service has a user and a group that are named after it. The user's comment records that
Stead has created it for that service, so an unrelated user with the same name is never used.
"""

from __future__ import annotations

import grp
import hashlib
import pwd
import threading
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import Final

from steadlib.errors import ErrorCode, ServiceError
from steadlib.linux.account import (
    DEFAULT_PATH,
    HABITAT_USER,
    Account,
    has_writable_home,
    resolve_account,
)
from steadlib.linux.program import run_program

NO_LOGIN: Final = "/usr/sbin/nologin"
NAME_PREFIX: Final = f"{HABITAT_USER}-"
NAME_MAX: Final = 32  # useradd rejects longer names.
COMMENT_PREFIX: Final = "Stead service "
NOBODY: Final = 65534
USERADD_TIMEOUT_S: Final = 60.0
# A useradd that finds the user database locked waits for whole seconds, and then gives up.
_USERADD_LOCK: Final = threading.Lock()


def derive_user_name(service: str) -> str:
    """Return the name of a service's user. A long or uppercase name gets a hash as its suffix."""
    name = NAME_PREFIX + service
    if len(name) <= NAME_MAX and name.islower():
        return name
    suffix = "-" + hashlib.sha256(service.encode()).hexdigest()[:8]
    return name.lower()[: NAME_MAX - len(suffix)] + suffix


def needs_root(package_user: str | None) -> bool:
    return package_user == "root"


def resolve_service_account(
    service_dir: Path, user: str | None, group: str | None, *, isolate: bool, can_switch: bool
) -> Account:
    """Return the account of a service, given the user and group of its package.

    An isolated service whose user has yet to be created gets the IDs of `nobody`. Its release can
    then be validated, and can never run with another service's or the supervisor's privileges.
    """
    if not isolate or not can_switch or needs_root(user):
        account = resolve_account(user, group, can_switch=can_switch)
        if has_writable_home(account):
            return account
        return replace(account, cache_dir=str(service_dir / "var/.cache"))
    name, home = derive_user_name(service_dir.name), str(service_dir / "var")
    if not has_service_user(service_dir.name):
        return Account(user=name, group=name, home=home, uid=NOBODY, gid=NOBODY)
    return replace(resolve_account(name, name, can_switch=True), home=home)


def has_service_user(service: str) -> bool:
    """Return whether a service's user exists. Raise ServiceError if another user has its name."""
    name = derive_user_name(service)
    try:
        entry = pwd.getpwnam(name)
    except KeyError:
        return False
    if entry.pw_gecos != COMMENT_PREFIX + service:
        raise ServiceError(
            f"user {name}",
            f"already exists, but was not created for the service {service}",
            next=(
                "load the service with another --name; or, to give it this user: "
                f"usermod --comment '{COMMENT_PREFIX}{service}' {name}"
            ),
        )
    return True


def create_service_user(service_dir: Path) -> None:
    """Create a service's user and group unless the user exists, or raise ServiceError."""
    service, name = service_dir.name, derive_user_name(service_dir.name)
    with _USERADD_LOCK:
        if has_service_user(service):
            return
        group = "--user-group"
        with suppress(KeyError):  # userdel keeps a group that has other members.
            group = f"--gid={grp.getgrnam(name).gr_gid}"
        options = (
            *("--system", group, "--shell", NO_LOGIN, "--comment", COMMENT_PREFIX + service),
            *("--home-dir", service_dir / "var"),
        )
        result = run_program(
            ["useradd", *options, name], environ={"PATH": DEFAULT_PATH}, timeout_s=USERADD_TIMEOUT_S
        )
        if not result.ok and not has_service_user(service):
            raise ServiceError(
                f"user {name}",
                f"cannot be created with useradd: {result.reason}",
                next="fix that error, or load the service with --no-isolate",
                error_code=ErrorCode.MISSING_ACCOUNT,
            )


def list_service_users(services_dir: Path) -> list[str]:
    """Return the users that Stead has created for the services in a directory."""
    return [
        entry.pw_name
        for entry in pwd.getpwall()
        if entry.pw_gecos.startswith(COMMENT_PREFIX)
        and Path(entry.pw_dir).is_relative_to(services_dir)
    ]
