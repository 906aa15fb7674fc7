"""Provide a service with the credentials of its AWS role, and renew them.

- The first start with a role waits until the host has assumed that role. Later starts do not depend
  on STS, so that a host still starts its services after a reboot during an outage.
- The credentials are renewed for as long as the service is loaded, because a job or `svc exec` can
  need them while no process is running.
- The files are removed when the service is unloaded. After a change of the role, a running process
  keeps its credentials until the next start.

supervisor/model/aws_role.py defines the files.
"""

from __future__ import annotations

import asyncio
import os
from contextlib import suppress
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from msgspec import DecodeError, json, structs

from hart.runtime.service_dir import read_protected_file, remove_files, write_protected_files
from steadlib.backoff import compute_backoff_s
from steadlib.clouds.registry import Feature
from steadlib.errors import SteadError, with_next
from steadlib.limits import KIB
from steadlib.linux.account import Account
from steadlib.recovery import Recovery
from supervisor.base import clock
from supervisor.model.aws_role import (
    CONFIG_FILE,
    CREDENTIALS_FILE,
    DIRECTORY,
    STATE_FILE,
    RoleSession,
    RoleState,
    build_session_name,
    render_role_files,
)
from supervisor.model.spec.spec import ServiceSpec
from supervisor.service.host_interfaces import HostPort

if TYPE_CHECKING:
    from supervisor.service.instance import Service

# The expiry is polled, because a timer does not count the time for which a host is hibernated.
POLL_S: Final = 60.0
RETRY_MIN_S: Final = 5.0  # The delay after a failed renewal doubles from this value up to POLL_S.
START_WAIT_S: Final = 10.0  # How long a start waits for the renewal of expired credentials.
STATE_MAX: Final = 128 * KIB  # The size limit of the state file. A session has about 2 KiB.


async def assume_service_role(host: HostPort, spec: ServiceSpec) -> RoleSession:
    """Return new credentials for the role in a spec, or raise SteadError."""
    session_name = build_session_name(str(spec.service_group), host.sys.hostname)
    cloud = host.clouds.get_provider(Feature.ROLES, "aws")
    return await cloud.assume_role(spec.aws_role, session_name)


class RoleCredentials:
    """The credentials of one service's role. Its additional processes use the same files."""

    def __init__(self, service: Service) -> None:
        self._service = service
        self._role: str | None = None  # This is None until a spec has been applied.
        self._state: RoleState | None = None
        self._renewal_task: asyncio.Task[None] | None = None
        self._renewal_error = ""

    @property
    def _service_dir(self) -> Path:
        return self._service.host.root.service(self._service.name)

    @property
    def problem(self) -> str:
        """The reason why the credentials are missing or are not being renewed, or ""."""
        if self._role and self._are_files_lost():
            restart = f"stead svc restart {self._service.name}"
            return f"the stored AWS credentials are missing or damaged; next: {restart}"
        if self._state is None or not self._renewal_error:
            return ""
        expires_at = self._state.current.expires_at
        verb = "expired" if expires_at <= clock.wall() else "expire"
        return (
            f"cannot renew the AWS credentials, which {verb} at "
            f"{clock.format_timestamp(expires_at)}: {self._renewal_error}"
        )

    def _are_files_lost(self) -> bool:
        if self._state is None:
            return self._service.run.is_adopted
        paths = (self._service_dir / DIRECTORY / name for name in (CONFIG_FILE, CREDENTIALS_FILE))
        return not all(map(os.path.exists, paths))

    @property
    def unenforced_reason(self) -> str:
        """The reason why other services can read the credentials, or "" if they cannot."""
        if self._state is None or self._state.group_id is not None:
            return ""
        return "no private AWS credentials: the service runs as the supervisor's user"

    def on_spec_changed(self) -> None:
        """Continue with the stored credentials, unless they belong to a role that is now unused."""
        role = self._service.spec.aws_role
        if role == self._role:
            return
        self._role = role
        stored_state = self._read_state()
        if stored_state is not None:
            self._use_state(stored_state)
        if self._has_previous_role and self._service.is_down:
            self._remove()

    @property
    def _has_previous_role(self) -> bool:
        return self._state is not None and self._state.role != self._role

    def on_unloaded(self) -> None:
        if self._state is not None or self._read_state() is not None:
            self._remove()
        self._service.host.secrets.set_credentials(self._service.name, ())

    async def before_start(self, account: Account) -> None:
        """Write the files for the service's user. Raise SteadError if there are no credentials."""
        if self._has_previous_role:
            self._remove()
        while self._role and self._state is None:
            await self._assume_first(account)
        if self._state is None:
            return
        self._store(structs.replace(self._state, group_id=account.gid))
        if self._state.current.expires_at <= clock.wall():
            # Give the renewal task time for one attempt.
            await self._service.host.changed.wait_until(self._is_valid_or_failing, START_WAIT_S)

    def _is_valid_or_failing(self) -> bool:
        if self._state is None or self._renewal_error:
            return True
        return self._state.current.expires_at > clock.wall()

    async def _assume_first(self, account: Account) -> None:
        service, spec = self._service, self._service.spec
        try:
            session = await assume_service_role(service.host, spec)
        except SteadError as error:
            # The release is not at fault, so it must not be rolled back and quarantined.
            error.data.setdefault("recovery", Recovery.NEEDS_OPERATOR)
            raise
        if spec.aws_role == self._role:  # The spec may have changed during the call.
            self._store(RoleState(role=spec.aws_role, group_id=account.gid, current=session))
            service.host.journal.write("service", service.name, f"assumed role {spec.aws_role}")

    async def _renew_periodically(self) -> None:
        service, host = self._service, self._service.host
        failures = 0
        while self._state is not None:
            delay_s = POLL_S
            if self._has_previous_role and service.is_down:
                self._remove()
                return
            if self._state.is_renewal_due(clock.wall()):
                try:
                    spec = replace(service.spec, isolate=True, aws_role=self._state.role)
                    session = await assume_service_role(host, spec)
                    self._store(self._state.with_session(session))
                except SteadError as error:
                    failures += 1
                    jitter = host.random_source.random()
                    delay_s = compute_backoff_s(failures, RETRY_MIN_S, POLL_S, jitter)
                    self._set_renewal_error(with_next(error))
                else:
                    failures = 0
                    self._set_renewal_error("")
                host.changed.notify_all()
            await asyncio.sleep(delay_s)

    def _set_renewal_error(self, error_text: str) -> None:
        """Record the result of a renewal, and log the beginning and the end of an outage."""
        service, journal = self._service, self._service.host.journal
        was_failing = bool(self._renewal_error)
        self._renewal_error = error_text
        if error_text and not was_failing:
            journal.write("service", service.name, self.problem, level="warning")
        elif was_failing and not error_text:
            journal.write("service", service.name, "renewed the AWS credentials")

    def _read_state(self) -> RoleState | None:
        """Return the stored state, or None if it is missing or unreadable."""
        content = read_protected_file(self._service_dir, DIRECTORY, STATE_FILE, STATE_MAX)
        with suppress(DecodeError):
            return json.decode(content or b"", type=RoleState)
        return None

    def _store(self, state: RoleState) -> None:
        files = render_role_files(state, self._service_dir)
        write_protected_files(self._service_dir, DIRECTORY, files, state.group_id)
        self._use_state(state)

    def _use_state(self, state: RoleState) -> None:
        service = self._service
        self._state = state
        service.host.secrets.set_credentials(service.name, state.list_secrets())
        if self._renewal_task is None:
            self._renewal_task = service.error_boundary.spawn(
                self._renew_periodically, "renewing the AWS credentials"
            )

    def _remove(self) -> None:
        """Stop the renewal and delete the files."""
        service = self._service
        if self._renewal_task is not None:
            self._renewal_task.cancel()
        self._renewal_task = self._state = None
        self._renewal_error = ""
        try:
            remove_files(self._service_dir, DIRECTORY, (CREDENTIALS_FILE, CONFIG_FILE, STATE_FILE))
        except SteadError as error:
            message = f"cannot remove the AWS credentials: {error}"
            service.host.journal.write("service", service.name, message, level="warning")
