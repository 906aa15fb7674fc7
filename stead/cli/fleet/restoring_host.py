"""Make backups readable on the host that restores them.

A *store* is a repository as one host sees it. Backups that the restoring host cannot read pass
through this machine into a *transfer*, a temporary directory on that host. An *extract* has only
the data of one restore, under a new key.
"""

from __future__ import annotations

import secrets
import tempfile
from collections.abc import Iterable, Sequence
from contextlib import ExitStack, suppress
from pathlib import Path

from msgspec.structs import replace

from stead.apply.ring import Ring
from stead.cli.fleet.backup_copies import download
from stead.cli.fleet.backup_stores import Store, read_source, send_to_current_host
from steadlib.cli.console import say
from steadlib.errors import DeniedError, SteadError
from steadlib.files import translate_os_errors
from supervisor.fleet.data.source_messages import (
    DiscardTransfer,
    ExportExtract,
    FilePiece,
    ListSource,
    ReceivePiece,
    list_files,
    read_pieces,
)
from supervisor.model.backups.keys import generate_key
from supervisor.model.backups.source_paths import REPOSITORY_PARTS, TRANSFERRED_REPOSITORY
from supervisor.model.backups.tasks import BackupSource, Stage


class RestoringHost:
    """One member of a ring. `cleanup` deletes its transfers."""

    def __init__(self, ring: Ring, member_id: str, cleanup: ExitStack) -> None:
        self._ring, self._member_id, self._cleanup = ring, member_id, cleanup

    def read(
        self, source: BackupSource, keys: Sequence[str], *, reads_names: bool = False
    ) -> Store:
        """Return a source as this host sees it, with the first of the keys that opens it."""
        *others, last = keys
        for key in others:
            with suppress(DeniedError):
                return self.read(source, [key], reads_names=reads_names)
        source = replace(source, key=last)
        request = ListSource(source=source, reads_names=reads_names)
        contents = send_to_current_host(self._ring, self._member_id, request)
        return Store(
            ring=self._ring,
            host=self._member_id,
            source=source,
            catalog=contents.catalog,
            names=contents.names,
            fleet_services=contents.fleet_services,
        )

    def identify(self, source: BackupSource) -> str:
        """Return the ID of a directory's repository on this host, or "". No key is sent."""
        return read_source(self._ring, self._member_id, replace(source, key="")).repository_id

    def receive_repository(self, path: Path) -> str:
        """Upload a repository of this machine, and return the name of the transfer."""
        transfer = self._begin_transfer()
        say(f"uploading {path}")
        with translate_os_errors(path):
            pieces = read_pieces(path, list_files(path, REPOSITORY_PARTS))
            moved = (replace(item, path=f"{TRANSFERRED_REPOSITORY}/{item.path}") for item in pieces)
            self._send(transfer, moved)
        return transfer

    def receive_directory(self, directory: Path) -> str:
        """Upload a directory that has the layout of a transfer, and return the transfer's name."""
        transfer = self._begin_transfer()
        self._send(transfer, read_pieces(directory, list_files(directory, [""])))
        return transfer

    def receive_extract(self, store: Store, wish: Stage) -> BackupSource:
        """Have a store's host extract the data for a wish, and return that as a source."""
        transfer, key, source = self._begin_transfer(), generate_key(), store.source
        request = ExportExtract(wish=replace(wish, source=source), key=key)
        say(f"copying the data of {source.label} through this machine")
        with tempfile.TemporaryDirectory(prefix="stead-") as name, translate_os_errors(Path(name)):
            directory = Path(name)
            download(store.ring, store.host, request, directory)
            self._send(transfer, read_pieces(directory, list_files(directory, [""])))
        return BackupSource(
            service=source.service,
            key=key,
            transfer=transfer,
            is_extract=True,
            is_copy=source.is_copy,
            label=source.label,
        )

    def _begin_transfer(self) -> str:
        request = DiscardTransfer(transfer=secrets.token_hex(8))
        send_to_current_host(self._ring, self._member_id, request)  # This only tests its version.
        self._cleanup.callback(self._discard, request)
        return request.transfer

    def _send(self, transfer: str, pieces: Iterable[FilePiece]) -> None:
        for piece in pieces:
            self._ring.send_to(self._member_id, ReceivePiece(transfer=transfer, piece=piece))

    def _discard(self, request: DiscardTransfer) -> None:
        with suppress(SteadError):  # The host deletes it during a later transfer.
            self._ring.send_to(self._member_id, request)
