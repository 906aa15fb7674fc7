"""Return the application's uploaded files (`stead file upload`) to those in a backup."""

from __future__ import annotations

from base64 import b64decode
from collections.abc import Mapping

from stead.apply.ring import Ring
from supervisor.model.messages.file import ListFiles, RemoveFile, UploadFile


def add_missing_files(ring: Ring, group: str, saved: Mapping[str, str]) -> None:
    """Upload the files that the restored release may need to start. This replaces nothing."""
    if saved:
        present = {row.name for row in ring.send(ListFiles(group=group)).rows}
        for name in sorted(saved.keys() - present):
            ring.send(UploadFile(group=group, name=name, data=b64decode(saved[name]), wait_s=0))


def revert_files(ring: Ring, group: str, saved: Mapping[str, str]) -> None:
    """Replace and remove the other files. Call this once the restore can no longer return."""
    for row in ring.send(ListFiles(group=group)).rows:
        if row.name not in saved:
            ring.send(RemoveFile(group=group, name=row.name))
    for name, content in sorted(saved.items()):
        ring.send(UploadFile(group=group, name=name, data=b64decode(content)))
