"""Warn about a project's outdated runtimes and database servers, with one check a day.

These packages bundle their programs and libraries, which the security updates of a host therefore
do not reach.
"""

from __future__ import annotations

import json
from collections.abc import Callable
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.ident import Ident
from stead.hosts.local_state import get_state_dir
from stead.hosts.replies import IncludedPackage, PackageUpdate
from steadlib.cli.console import say
from steadlib.errors import SteadError
from steadlib.files import make_dirs, write_atomic
from supervisor.base import clock

# A check queries package indexes, which can take a minute, so `stead status` reuses its result.
CHECK_PERIOD_S: Final = 86_400.0
RETRY_PERIOD_S: Final = 3600.0  # This applies instead if the check has failed.
CHECK_FAILED: Final = "cannot check for outdated runtimes and databases"


def list_update_warnings(
    service: str,
    up_command: str,
    list_included: Callable[[], list[IncludedPackage]],
    check_packages: Callable[[list[IncludedPackage]], list[PackageUpdate]],
) -> list[str]:
    """Return a warning for each package that is outdated or could not be checked."""
    try:
        included = list_included()
    except SteadError as error:
        return [f"{CHECK_FAILED}: {error}"]
    now = clock.wall()
    included = [package for package in included if now - package.built_at > CHECK_PERIOD_S]
    if not included:
        return []
    idents = [package.ident for package in included]
    path = get_last_check_path(service)
    with suppress(OSError, ValueError, KeyError):
        last = json.loads(path.read_bytes())
        if last["idents"] == idents and last["at"] <= now < last["expires"]:
            return list(last["warnings"])

    def save(warnings: list[str], *, has_failed: bool) -> list[str]:
        with suppress(SteadError):  # The status must also work with a read-only home directory.
            make_dirs(path.parent, mode=0o700)
            expires = now + (RETRY_PERIOD_S if has_failed else CHECK_PERIOD_S)
            check = {"idents": idents, "at": now, "expires": expires, "warnings": warnings}
            write_atomic(path, json.dumps(check).encode(), durable=False)
        return warnings

    next_step = f"next: {up_command} --refresh"
    # If a script's timeout interrupts the check, the next command must not begin it again.
    save([f"{CHECK_FAILED}: the last check did not finish; {next_step}"], has_failed=True)
    say("checking for updates of the runtimes and databases, once a day")
    try:
        updates = check_packages(included)
    except SteadError as error:
        return save([f"{CHECK_FAILED}: {error}"], has_failed=True)
    warnings = [describe_update(update, next_step) for update in updates]
    return save(warnings, has_failed=any(update.error for update in updates))


def get_last_check_path(service: str) -> Path:
    return get_state_dir() / "update-checks" / service


def describe_update(update: PackageUpdate, next_step: str) -> str:
    if update.error:
        return f"{format_package(update.ident)} cannot be checked for updates: {update.error}"
    return f"{format_package(update.ident)} is outdated: {update.reason}; {next_step}"


def format_package(release: str) -> str:
    ident = Ident.parse(release)
    return f"{ident.name} {ident.version}"
