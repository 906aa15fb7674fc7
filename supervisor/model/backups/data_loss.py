"""Describe what a project would lose together with the host that has its data."""

from __future__ import annotations

from collections.abc import Iterable
from datetime import UTC, datetime
from typing import Final

from msgspec import Struct

from hart.runtime.backing_services import BACKING_SERVICES
from steadlib.cli.duration import describe_duration

FILES: Final = "files"  # The kind of data that includes SQLite databases and the settings.
UPLOAD_LAG_S: Final = 60  # How far a working log archive at a remote location lags behind.


class DataLoss(Struct, frozen=True, kw_only=True):
    """How much of one kind of data would be lost with the data host.

    `loss_s` is the length of the period whose writes would be lost, or None if there is no copy.
    `saved_until` is None in that case too, and while the copy is continuous.
    """

    data: str
    copy: str | None = None
    saved_until: float | None = None
    loss_s: int | None = None

    @property
    def title(self) -> str:
        server = BACKING_SERVICES.get(self.data)
        return server.title if server else self.data

    @property
    def extent(self) -> str:
        if self.loss_s is None:
            return "everything"
        if self.saved_until is None:
            return f"the last {describe_duration(self.loss_s)} at most"
        return f"changes since {datetime.fromtimestamp(self.saved_until, UTC):%Y-%m-%dT%H:%M:%SZ}"

    @property
    def summary(self) -> str:
        if self.loss_s is None:
            return f"{self.title}: {self.extent} (no copy)"
        age = f"{describe_duration(self.loss_s)} ago, " if self.saved_until else ""
        return f"{self.title}: {self.extent} ({age}copy at {self.copy})"


def choose_smallest(losses: Iterable[DataLoss]) -> DataLoss:
    return min(losses, key=lambda loss: (loss.loss_s is None, loss.loss_s or 0))
