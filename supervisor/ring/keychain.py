"""Manage the ring keys of the running process and publish which keys it holds.

A change to the ring's key document takes effect immediately (see gossip/keys/key_rotation.py).
However, the member only publishes keys that would survive a restart, either in the stored ring
documents or in the key cache. Otherwise it could restart without the only key in use.

Packets encrypted with an unknown key are reported once, and not again until the keys change.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable

from hart.keys.cache import KeyCache
from steadlib.errors import InputError
from supervisor.gossip.keys import key_rotation
from supervisor.gossip.keys.keyring import Keyring
from supervisor.gossip.messages import Record
from supervisor.gossip.wire.codec import Codec
from supervisor.ring.keyfiles import update_key_cache


class Keychain:
    """The active keyring and its published state.

    `published_fact` maps a record name to the record that tells the ring which keys this host has.
    `say(subject, message)` writes to the journal.
    """

    def __init__(
        self,
        codec: Codec,
        cache: KeyCache,
        say: Callable[[str, str], None],
        stored: key_rotation.RingKeys | None = None,
    ) -> None:
        self.removed_ids = stored.removed if stored is not None else ()
        self.codec, self.cache, self._log = codec, cache, say
        self.published_fact = key_rotation.build_usage_fact(codec.keyring)
        # A key document that could be saved neither to disk nor to the key cache.
        self.unsaved_document: Record | None = None
        # The number of packets with an unknown key, and whether they have been reported.
        self._refused_count, self._has_reported = 0, False

    @property
    def keyring(self) -> Keyring:
        return self.codec.keyring

    def apply_document(self, record: Record, author: str) -> None:
        """Apply a new key document. An invalid document leaves the keys unchanged."""
        try:
            keyring = key_rotation.apply_document(self.keyring, record)
            if record.body is not None:
                self.removed_ids = key_rotation.parse_document(record.body).removed
        except InputError as error:
            self._log(
                "ring keys",
                f"ignoring the key document from {author}: {error}; next: "
                "replace it with stead ring key add",
            )
            return
        if keyring.keys == self.keyring.keys:
            return
        self.codec.set_keyring(keyring)
        self._has_reported = False
        message = f"encrypting with {keyring.primary_id.hex()}"
        secondary_ids = ", ".join(secondary_id.hex() for secondary_id in keyring.key_ids[1:])
        if secondary_ids:
            message += f", still accepting {secondary_ids}"
        self._log("ring keys", f"{message}; changed by {author}")

    async def update_cache(self, record: Record, *, stored: bool) -> bool:
        """Update the key cache and return whether the published fact has changed.

        `record` is the newest key document, and `stored` says whether it was saved to disk.
        """
        if self.keyring.primary is None or record.body is None:
            return False
        try:
            document = key_rotation.parse_document(record.body)
        except InputError:  # adopt() has already reported the error.
            return False
        errors = await asyncio.to_thread(update_key_cache, self.cache, self.keyring.ring, document)
        for error in errors:
            self._log("ring keys", error)
        self.unsaved_document = record if errors and not stored else None
        previous_fact = self.published_fact
        if not self.unsaved_document:
            self.published_fact = key_rotation.build_usage_fact(self.keyring)
        return self.published_fact != previous_fact

    def report_unknown_keys(self, total_count: int) -> None:
        """Report packets encrypted with an unknown key. `total_count` is their total count."""
        if total_count > self._refused_count and not self._has_reported:
            self._has_reported = True
            cause, advice = key_rotation.MISSED_ROTATION_ERROR
            local_ids = ", ".join(local_id.hex() for local_id in self.keyring.key_ids)
            self._log("ring keys", f"{cause}; this host has {local_ids}; next: {advice}")
        self._refused_count = total_count
