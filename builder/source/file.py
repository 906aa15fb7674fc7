"""Sources from the plan's own folder.

Rules: the path is relative and stays inside the folder, also through symbolic links; only regular files.
"""

from __future__ import annotations

from pathlib import Path

from builder.plan.source import Pin
from builder.source.file_copy import copy_file
from builder.source.scheme import FetchContext, Fetched
from hart.errors import DeniedError, NotFoundError
from hart.files import storage


def fetch(pin: Pin, into: Path, around: FetchContext) -> Fetched:
    """Copy a file of the plan's folder into `into`."""
    base = around.plan_dir.resolve()
    path = (base / pin.locator).resolve()
    if not path.is_relative_to(base):
        raise DeniedError(f"file {pin.locator}", "is outside the plan's folder", next=f"copy the file below {around.plan_dir}")
    if not path.is_file():
        raise NotFoundError(f"file {pin.locator}", f"is not a regular file in {around.plan_dir}")
    with storage(path):
        copy_file(path, into / "download")
    return Fetched(into / "download", path.name)
