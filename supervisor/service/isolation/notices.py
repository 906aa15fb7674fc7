"""Describe the parts of a service's isolation that are not in force, or that get in its way."""

from __future__ import annotations

import os
import shlex
from collections.abc import Callable, Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Final

from hart.runtime.host_paths import is_inside
from hart.runtime.private_view import PrivateView, find_view_obstacle
from steadlib.limits import KIB
from steadlib.linux.account import Account
from steadlib.linux.service_user import needs_root
from supervisor.base import clock
from supervisor.holder.log_writer import format_timestamp
from supervisor.model.messages.service_status import IsolationNotice
from supervisor.model.template_rendering.release import PreparedRelease
from supervisor.service.isolation import refused_writes

LOG_TAIL: Final = 256 * KIB  # Each status reads this much of each log.
REFUSED_WRITE_SHOWN_S: Final = 24 * 3600.0
REFUSED_WRITES_MAX: Final = 3


def list_isolation_gaps(account: Account, package_user: str | None) -> list[IsolationNotice]:
    """Describe the isolation that a service asks for but does not get."""
    if account.uid is None:
        impact = "the service has no user of its own and no private view"
        if needs_root(package_user):
            return [
                IsolationNotice("its package runs as root", impact, "remove user from the plan")
            ]
        return [IsolationNotice("the supervisor cannot change users", impact, "run it as root")]
    if obstacle := find_view_obstacle():
        fix = "run the supervisor with CAP_SYS_ADMIN, on Linux 5.12 or later"
        return [IsolationNotice(obstacle, "the service has no private view", fix)]
    return []


def list_isolation_notices(
    prepared: PreparedRelease, log_names: Sequence[str], redact: Callable[[str], str]
) -> list[IsolationNotice]:
    """Return the notices for the status of an isolated service."""
    gaps = list_isolation_gaps(prepared.account, prepared.package.metadata.svc_user)
    if gaps or prepared.private_view is None:
        return gaps
    view = prepared.private_view
    writes = {
        notice.fix: notice for notice in _iter_refused_writes(prepared, view, log_names, redact)
    }
    return [*_iter_foreign_paths(view, prepared.account), *writes.values()][:REFUSED_WRITES_MAX]


def _iter_foreign_paths(view: PrivateView, account: Account) -> Iterator[IsolationNotice]:
    """Describe the writable paths whose permissions exclude the service's user."""
    for path in view.paths.writable:
        with suppress(OSError):
            path_stat = Path(path).stat()
            is_group_writable = path_stat.st_gid in account.groups and path_stat.st_mode & 0o020
            if not (path_stat.st_uid == account.uid or is_group_writable or path_stat.st_mode & 2):
                fix = f"chown -R {account.user}: {shlex.quote(path)}"
                yield IsolationNotice(f"{path} belongs to another user", "writes to it fail", fix)


def _iter_refused_writes(
    prepared: PreparedRelease,
    view: PrivateView,
    log_names: Sequence[str],
    redact: Callable[[str], str],
) -> Iterator[IsolationNotice]:
    """Yield a notice for each write that this release has been refused."""
    package_dir = prepared.package.path
    since = clock.wall() - REFUSED_WRITE_SHOWN_S
    with suppress(OSError):
        since = max(since, package_dir.stat().st_ctime)
    oldest_prefix = format_timestamp(since)
    for log_name in log_names:
        for line in _read_refusals(view.service_dir / "logs" / f"{log_name}.log"):
            path = refused_writes.find_refused_path(redact(line.decode(errors="replace")))
            if path is None or line < oldest_prefix:
                continue
            if any(is_inside(path, writable) for writable in view.paths.writable):
                continue
            if setting := refused_writes.suggest_setting(path, str(package_dir)):
                fix = f"add {setting} to [service] in the plan"
                yield IsolationNotice(f"{path} is read-only", "a write to it has failed", fix)


def _read_refusals(log: Path) -> list[bytes]:
    """Return the lines at the end of a log that mention a read-only file system."""
    message = refused_writes.MESSAGE.encode()
    try:
        with open(os.open(log, os.O_RDONLY | os.O_NOFOLLOW), "rb") as file:
            start = file.seek(max(0, os.fstat(file.fileno()).st_size - LOG_TAIL))
            tail = file.read(LOG_TAIL)
    except OSError:
        return []
    if message not in tail.lower():
        return []
    lines = tail.splitlines()[1 if start else 0 :]  # The first line may be incomplete.
    # A service can repeat the error on every request, so only the latest ones are parsed.
    return [line for line in lines if message in line.lower()][-10 * REFUSED_WRITES_MAX :]
