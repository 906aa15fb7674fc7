"""Send notifications to a webhook whose URL is stored encrypted in the ring.

This keeps the URL secret and allows it to be changed without a restart.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from functools import partial
from typing import TYPE_CHECKING, Final

from hart.config.secret_reference import RING, SecretReference
from steadlib.errors import SteadError, with_next
from steadlib.limits import NOTIFY_DEDUP_WINDOW_S, NOTIFY_POLL_S
from supervisor.base import clock
from supervisor.base.condition import ChangeWatch
from supervisor.base.part import HostPart
from supervisor.cluster.rollout.observed import ObservedRollouts
from supervisor.features.notifications.message import validate_webhook_url
from supervisor.features.notifications.notifier import Notifier
from supervisor.features.notifications.webhook import Webhook, send_each
from supervisor.model.secrets import sealed
from supervisor.model.secrets.webhook import SECRETS_GROUP, SIGNING_SECRET_NAME, URL_SECRET_NAME
from supervisor.ring.permit_secret import has_rules

if TYPE_CHECKING:
    from supervisor.service.host_interfaces import HostPort

# The destination's name in the journal. It is the same on all hosts.
DESTINATION_NAME = "the webhook of the ring"
SYNC_TIMEOUT_S: Final = 60.0  # The maximum wait for the ring's state before the first check.


class StoredWebhook(HostPart):
    """The component that runs a `Notifier` for as long as the ring stores a webhook."""

    name = "stored webhook"

    def __init__(
        self,
        host: HostPort,
        observed: ObservedRollouts,
        parts: Iterable[HostPart] = (),
        name_secret: Callable[[str], str] = str,
    ) -> None:
        """`name_secret` returns the name under which a key's present value is stored."""
        self._name_secret = name_secret
        self._host, self._observed = host, observed
        self._notifier: Notifier | None = None
        self._parts = parts
        self._webhook: Webhook | None = None

    def facts(self) -> Mapping[str, bytes]:
        """Return the records that this host publishes, by name."""
        return self._notifier.facts() if self._notifier is not None else {}

    async def run(self) -> None:
        """Follow changes to the stored webhook, and check for events while there is one."""
        host = self._host
        previous_records = None
        await host.sync.wait_for_initial_sync(SYNC_TIMEOUT_S)
        changes = ChangeWatch(host.sync.services_notified)
        while True:
            changes.consume_if_due()  # Only later changes to the ring's records end the wait below.
            records = [
                host.records.get(sealed.record_key(SECRETS_GROUP, self._name_secret(key)))
                for key in (URL_SECRET_NAME, SIGNING_SECRET_NAME)
            ]
            self._request_secrets()
            if records != previous_records:
                previous_records = records
                url_record, _signing_record = records
                has_url = url_record is not None and url_record.body is not None
                self._set_webhook(self._decrypt_webhook() if has_url else None)
            if self._notifier is not None:
                await self._notifier.check()
            await asyncio.sleep(NOTIFY_POLL_S)
            if self._notifier is None:  # Without a webhook, there is no need to poll.
                await changes.wait_until_due()

    def _request_secrets(self) -> None:
        """Ask for the webhook if reader rules may give it to this host."""
        host = self._host
        may_ask = host.settings.aws_identity and has_rules(host.ring, SECRETS_GROUP)
        names = sealed.list_secret_names(host.records, SECRETS_GROUP) if may_ask else ()
        references = [SecretReference(RING, f"{SECRETS_GROUP}/{name}") for name in names]
        host.secrets.set_references(self.name, references)

    def _decrypt_webhook(self) -> Webhook | None:
        host = self._host
        read = partial(sealed.read, host.records, host.ring.identity.key)
        try:
            return Webhook(
                validate_webhook_url(read(f"{SECRETS_GROUP}/{self._name_secret(URL_SECRET_NAME)}")),
                read(f"{SECRETS_GROUP}/{self._name_secret(SIGNING_SECRET_NAME)}"),
                ring=host.ring.name,
            )
        except SteadError as error:
            host.journal.write(
                "supervisor",
                f"notifications to {DESTINATION_NAME}",
                f"this host cannot send notifications: {with_next(error)}",
                level="warning",
            )
            return None

    def _set_webhook(self, webhook: Webhook | None) -> None:
        """Switch to another webhook, or to none. Undelivered events go to the new URL."""
        self._webhook = webhook
        if webhook is None and self._notifier is not None:
            self._notifier = None
            self._host.sync.publish()
        elif webhook is not None and self._notifier is None:
            url_name = self._name_secret(URL_SECRET_NAME)
            stored = sealed.get_stored_secret(self._host.records, SECRETS_GROUP, url_name)
            # A webhook that was only just stored is also told about ongoing incidents.
            is_new = stored is not None and abs(clock.wall() - stored.at) < NOTIFY_DEDUP_WINDOW_S
            self._notifier = Notifier(
                self._host,
                self._observed,
                DESTINATION_NAME,
                lambda events: send_each(self._webhook or webhook, events),
                is_new=is_new,
                parts=self._parts,
            )
