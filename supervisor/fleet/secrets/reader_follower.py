"""Make the readers of secrets follow the roles in the fleet's declaration.

The hosts do this themselves, so it also happens if `stead apply` is interrupted or does not wait.

- A host is added if the declaration gives it the role, and this host has a *consent* for it: a
  permission that `stead apply` has left on this host's disk, and that expires after an hour.
- A listed or formerly listed host without the role is removed once it has unloaded the service, and
  no rollout of the edit can still be rolled back.
- The webhook for alerts is deleted if the file no longer declares it, and so are obsolete values.
- The reverse proxy switches to a staged certificate authority once the edit's change is complete.

A *reader* is a host for whose public key a secret is encrypted.
"""

from __future__ import annotations

import asyncio
from typing import Final

from steadlib.errors import InputError, SteadError, with_next
from supervisor.api.host import Host
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.fleet.core.document import read_document
from supervisor.fleet.core.owner_lookup import list_owners
from supervisor.fleet.secrets.certificate_authority import AuthoritySwitcher
from supervisor.fleet.secrets.reader_additions import add_readers
from supervisor.fleet.secrets.reader_consents import Consent, ConsentFile
from supervisor.fleet.secrets.removals import Removals
from supervisor.model.reverse_proxy import PROXY_GROUP

POLL_S: Final = 2.0  # The interval between checks while a removal waits for something.
PAUSE_S: Final = 0.25  # A check reads all secrets, so many new ones must not cause a check each.


class ReaderFollower(HostPart):
    """The component that adds and removes the readers of the secrets that this host can read."""

    name = "fleet readers"

    def __init__(self, host: Host) -> None:
        self._host = host
        self._file = ConsentFile(host.settings.ring_state_dir / "reader-consents")
        self._removals = Removals(host)
        self._switcher = AuthoritySwitcher(host)
        self._logged_errors: dict[str, str] = {}  # The last error, by subject.

    def accept(self, consent: Consent) -> None:
        """Store a consent, or raise StorageError."""
        self._file.save([*self._file.consents, consent])
        self._host.ring.documents_changed.notify_all()  # The declaration may already confirm it.

    async def run(self) -> None:
        host = self._host
        changes = ChangeWatch(host.ring.documents_changed)
        while not host.shutdown_reason:
            changes.consume_if_due()
            is_synchronized = host.sync.is_initial_sync_complete and not host.sync.waiting_reason
            is_waiting = await self._step() if is_synchronized else bool(self._file.consents)
            next_check_at = clock.now() + PAUSE_S
            await changes.wait_until_due(clock.now() + POLL_S if is_waiting else None)
            await asyncio.sleep(max(0.0, next_check_at - clock.now()))

    async def _step(self) -> bool:
        """Do what is possible now, and return whether to check again soon."""
        host = self._host
        try:  # What an unreadable declaration has staged or shares must not count as unused.
            documents = [read_document(host.records, owner) for owner in list_owners(host.records)]
        except InputError:
            return False  # Its converger reports it.
        declarations = [document.content.declaration for document in documents]
        for consent in self._list_valid_consents():
            try:
                await add_readers(host, consent, declarations)
            except SteadError as error:
                self._log_error(consent.group, error)
        is_waiting = False
        try:
            is_waiting = await self._switcher.step(documents)
        except SteadError as error:
            self._log_error(PROXY_GROUP, error, "the certificate authority")
        try:
            self._file.save(self._list_valid_consents())
            is_waiting |= await self._removals.step(documents)
        except SteadError as error:
            self._log_error("fleet", error)
        return is_waiting

    def _list_valid_consents(self) -> list[Consent]:
        now, is_locked = clock.wall(), self._host.records.is_locked
        return [item for item in self._file.consents if item.is_valid(now, is_locked=is_locked)]

    def _log_error(
        self, subject: str, error: SteadError, changed: str = "the readers of secrets"
    ) -> None:
        """Write an error to the journal, unless it repeats the previous one."""
        message = f"cannot change {changed}: {with_next(error)}"
        if self._logged_errors.get(subject) != message:
            self._logged_errors[subject] = message
            self._host.journal.write("config", subject, message, level="warning")
