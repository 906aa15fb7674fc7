"""Switch a running host to another version of Stead, for `stead sup upgrade`.

The holder execs the new version and then starts a new supervisor. If the new version cannot take
over, the holder rejects it before anything changes. Services keep running and are not notified.

The command waits until the new supervisor responds. If the wait times out, the error explains how
to roll back.
"""

from __future__ import annotations

import asyncio
import os
import sys
from contextlib import suppress
from pathlib import Path

import click
from msgspec import Struct

from hart.root import DEFAULT_ROOT, Root
from steadlib.cli import declare
from steadlib.cli.console import say, show_json, warn
from steadlib.cli.duration import describe_duration
from steadlib.cli.options import json_option, root_option
from steadlib.errors import ErrorCode, SteadError, UnavailableError
from steadlib.linux.program import run_program
from supervisor.base import clock
from supervisor.base.control import client
from supervisor.cli.options import choose_root, seconds_option
from supervisor.holder.client.connection import HolderClient, HolderInfo
from supervisor.holder.protocol import HeldProcess
from supervisor.holder.upgrade import HOLDER_CHECK_S
from supervisor.model.messages.supervisor import GetSupervisorStatus, SupervisorStatus
from supervisor.model.settings import Settings
from supervisor.systemd.host_setup import SYSTEM, SystemPaths
from supervisor.systemd.systemd_unit import find_unit_program, find_unit_root

POLL_S = 0.05


class VersionChange(Struct, frozen=True, kw_only=True):
    """The versions and processes before and after an upgrade."""

    old_version: str
    new_version: str
    holder_pid: int
    # The previous supervisor's PID, or None if no supervisor was running.
    old_supervisor_pid: int | None
    new_supervisor_pid: int
    seconds: float
    running_count: int
    # The services whose process exited during the upgrade, for any reason.
    exited_services: tuple[str, ...]
    # The build ID distinguishes two builds of the same version.
    build_before: str = ""
    build_after: str = ""

    def to_json_fields(self) -> dict[str, object]:
        return {
            "before": self.old_version,
            "after": self.new_version,
            "build_before": self.build_before,
            "build_after": self.build_after,
            "holder_pid": self.holder_pid,
            "supervisor_pid": self.new_supervisor_pid,
            "seconds": round(self.seconds, 2),
            "services": self.running_count,
            "ended": list(self.exited_services),
        }

    def describe(self) -> list[str]:
        before = _format_version(self.old_version, self.build_before)
        after = _format_version(self.new_version, self.build_after)
        holder_line = (
            f"holder {self.holder_pid}: switched from {before} to {after}; "
            f"{self.running_count} services running"
        )
        supervisor_line = (
            f"supervisor: old pid {self.old_supervisor_pid or 'none'}, new pid "
            f"{self.new_supervisor_pid}; took {describe_duration(self.seconds)}"
        )
        exit_lines = [
            f"{name} exited during the upgrade: stead why {name}" for name in self.exited_services
        ]
        return [holder_line, supervisor_line, *exit_lines]


def _format_version(version: str, build: str) -> str:
    return f"{version}, build {build}" if build else version


async def switch_version(root: Root, program: str, *, wait_s: float) -> VersionChange:
    """Make the holder exec another Python interpreter, and wait for the new supervisor.

    Raise ServiceError or FormatError if the holder rejects the new version, which changes nothing.
    Raise UnavailableError if the new version is not ready within `wait_s` seconds.
    """
    settings = Settings(root=root)
    started_at = clock.now()
    old_supervisor = await asyncio.to_thread(_query_supervisor, settings)
    old_pid = old_supervisor.pid if old_supervisor else None
    client = await HolderClient.connect(settings.holder_socket)
    try:
        old_holder = await client.hello()
        processes_before = await client.list()
        version = await client.upgrade_holder(program)
    finally:
        await client.close()
    new_holder, processes_after = await _wait_for_new_holder(
        settings, old_holder, started_at + wait_s
    )
    new_supervisor = await _wait_for_new_supervisor(settings, old_pid, started_at + wait_s)
    if new_supervisor is None:
        raise UnavailableError(
            f"supervisor of {root.path}",
            f"is not responding after {wait_s:g} s; the holder is running {version}, and "
            "services keep running",
            next=(
                "check the supervisor's log; to roll back, run `stead sup upgrade` from the "
                "previous version"
            ),
            error_code=ErrorCode.CHANGE_UNCONFIRMED,
        )
    return VersionChange(
        old_version=old_holder.stead_version,
        new_version=new_holder.stead_version or version,
        holder_pid=new_holder.pid,
        old_supervisor_pid=old_pid,
        new_supervisor_pid=new_supervisor.pid,
        seconds=clock.now() - started_at,
        running_count=sum(process.running for process in processes_after),
        exited_services=tuple(find_exited_services(processes_before, processes_after)),
        build_before=(old_supervisor.build or "") if old_supervisor else "",
        build_after=new_supervisor.build or "",
    )


def find_exited_services(before: list[HeldProcess], after: list[HeldProcess]) -> list[str]:
    """Return the services whose process was running before the upgrade but has exited."""
    running = {process.start_id for process in after if process.running}
    return [
        process.service for process in before if process.running and process.start_id not in running
    ]


async def _wait_for_new_holder(
    settings: Settings, old_holder: HolderInfo, deadline: float
) -> tuple[HolderInfo, list[HeldProcess]]:
    while True:
        try:
            client = await HolderClient.connect(settings.holder_socket)
            try:
                info = await client.hello()
                # The PID survives an exec, so also compare the number of upgrades.
                if info.upgrade_count != old_holder.upgrade_count or info.pid != old_holder.pid:
                    return info, await client.list()
            finally:
                await client.close()
        except UnavailableError as error:
            if clock.now() > deadline:
                raise UnavailableError(
                    "holder",
                    f"is not responding after the upgrade: {error.cause}",
                    next="restart it with stead sup run; services keep running",
                ) from error
        if clock.now() > deadline:
            raise UnavailableError(
                "holder",
                "is still running the old version; see its log for the reason (the holder is the "
                "supervisor's parent process, and its log is the output of stead sup run)",
                next="stead sup status",
                error_code=ErrorCode.CHANGE_UNCONFIRMED,
            )
        await asyncio.sleep(POLL_S)


async def _wait_for_new_supervisor(
    settings: Settings, old_pid: int | None, deadline: float
) -> SupervisorStatus | None:
    """Return the new supervisor's status, or None if it does not respond by the deadline."""
    while True:
        status = await asyncio.to_thread(_query_supervisor, settings)
        if status and status.pid != old_pid:
            return status
        if clock.now() > deadline:
            return None
        await asyncio.sleep(POLL_S)


def _query_supervisor(settings: Settings) -> SupervisorStatus | None:
    """Return the supervisor's status, or None if it does not respond."""
    with suppress(SteadError):
        return client.send(settings.control_socket, GetSupervisorStatus())
    return None


def is_unit_outdated(root: Root, version: str, system: SystemPaths) -> bool:
    """Return whether systemd would start another version on this root after a reboot."""
    try:
        text = system.unit.read_text(errors="replace")
    except OSError:
        return False
    if Path(find_unit_root(text) or DEFAULT_ROOT) != root.path:
        return False
    result = run_program([find_unit_program(text), "--version"], timeout_s=HOLDER_CHECK_S)
    return result.ok and version not in result.text


@declare.command(
    "sup upgrade",
    "Switch to another version of Stead without stopping services",
    needs_linux=True,
    synonyms="update replace",
)
@root_option
@click.option(
    "--python",
    metavar="PATH",
    help="Python interpreter of the version to switch to [default: this command's interpreter].",
)
@seconds_option(
    "--wait",
    "wait_s",
    "Wait up to SECONDS for the new supervisor to take over [default: 60].",
    is_local=True,
)
@json_option
def upgrade(root: str | None, python: str | None, wait_s: float | None, as_json: bool) -> None:
    """Upgrade the running supervisor and its holder process to this version of Stead.

    Services keep running during the upgrade.

    \b
    Install the new version first, as described under Upgrade in docs/reference/installation.md.
    To roll back, see Downgrade on the same page.
    """
    # Do not resolve symlinks, because the interpreter of a virtual environment is a symlink.
    program = os.path.abspath(python or sys.executable)  # noqa: PTH100
    change = asyncio.run(
        switch_version(choose_root(root), program, wait_s=60.0 if wait_s is None else wait_s)
    )
    if is_unit_outdated(choose_root(root), change.new_version, SYSTEM):
        warn(
            f"after a reboot, {SYSTEM.unit} starts another version, which may refuse this host's "
            f"state and run no services; next: run stead sup install from {change.new_version}"
        )
    if as_json:
        show_json(change.to_json_fields())
    else:
        for line in change.describe():
            say(line)
