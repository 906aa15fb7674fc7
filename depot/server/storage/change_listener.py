"""Detection of catalog changes made by other servers, using PostgreSQL's LISTEN/NOTIFY.

Each server sends a notification from within its write transaction. While the listener is
disconnected, the server must assume that anything may have changed. channel_watch.py reacts to
the changes.
"""

from __future__ import annotations

import json
import os
import select
import threading
from collections.abc import Callable, Collection
from typing import Final

import psycopg

from depot.server.database.catalog import ChannelPackage
from depot.server.storage.postgres_connection import PostgresConnection

NOTIFY_CHANNEL: Final = "stead_depot"
PAYLOAD_MAX: Final = 7_900  # PostgreSQL requires payloads to be shorter than 8,000 bytes.
RETRY_S: Final = 1.0  # The delay between connection attempts.


def encode_notification(sender: str, changed: Collection[ChannelPackage]) -> str:
    """Encode a change notification.

    A list that is too long is replaced with null, meaning that any channel may have changed.
    """
    text = json.dumps([sender, *sorted(changed)])
    return text if len(text) <= PAYLOAD_MAX else json.dumps([sender, None])


def parse(text: str) -> tuple[str, set[ChannelPackage] | None]:
    """Return a notification's sender and its changed packages, or None for "all"."""
    sender, *changed = json.loads(text)
    if None in changed:
        return sender, None
    return sender, {ChannelPackage(*fields) for fields in changed}


class ChangeListener:
    """A thread that listens for changes on a dedicated connection.

    The callback that receives the changes runs in that thread.
    """

    def __init__(
        self,
        connect: Callable[[], PostgresConnection],
        server_id: str,
        on_change: Callable[[set[ChannelPackage] | None], None],
    ) -> None:
        self._connect = connect
        self._server_id = server_id
        self._on_change = on_change
        # The number of times that listening has started. A standby server rejects LISTEN.
        self.connection_count = 0
        self._stopped = threading.Event()
        self._wake_read_fd, self._wake_write_fd = os.pipe2(os.O_CLOEXEC)
        self._thread = threading.Thread(target=self._run, name="catalog-listener", daemon=True)
        self._thread.start()

    def close(self) -> None:
        self._stopped.set()
        os.write(self._wake_write_fd, b"x")  # Wake the thread from `poll`.
        self._thread.join()
        os.close(self._wake_read_fd)
        os.close(self._wake_write_fd)

    def _run(self) -> None:
        while not self._stopped.is_set():
            try:
                connection = self._connect()
                try:
                    connection.execute(f"LISTEN {NOTIFY_CHANNEL}")
                    self.connection_count += 1
                    # Changes may have been missed while the listener was disconnected.
                    self._on_change(None)
                    self._receive_notifications(connection)
                finally:
                    connection.close()
            except psycopg.Error:  # The error is not logged here, because requests will report it.
                self._stopped.wait(RETRY_S)

    def _receive_notifications(self, connection: PostgresConnection) -> None:
        poller = select.poll()
        for descriptor in (connection.raw.fileno(), self._wake_read_fd):
            poller.register(descriptor, select.POLLIN)
        while not self._stopped.is_set():
            for notification in connection.raw.notifies(timeout=0):
                sender, changed = parse(notification.payload)
                if sender != self._server_id:
                    self._on_change(changed)
            poller.poll()
