"""Switch a running host to another version of Stead.

The holder execs the new version and then starts a new supervisor. If the new version cannot take
over, the holder rejects it before anything changes. Services keep running and are not notified.

The command waits until the new supervisor responds. If the wait times out, the error explains how
to roll back.
"""

from __future__ import annotations

import asyncio
from contextlib import suppress

from msgspec import Struct

from hart.root import Root
from steadlib.cli.duration import describe_duration
from steadlib.errors import ErrorCode, SteadError, UnavailableError
from supervisor.base import clock
from supervisor.base.control import client
from supervisor.holder.client.connection import HolderClient, HolderInfo
from supervisor.holder.protocol import HeldProcess
from supervisor.model.messages.supervisor import GetSupervisorStatus, SupervisorStatus
from supervisor.model.settings import Settings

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
