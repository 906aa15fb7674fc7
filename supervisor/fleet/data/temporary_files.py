"""Tell a service's temporary files from its data, whose loss must keep it from starting.

A file that is gone within seconds is temporary. One that the service deletes while it stops, such
as a lock file, is too. Of any other file, nobody can tell whether the service has deleted it.
"""

from __future__ import annotations

from pathlib import Path
from typing import Final

from supervisor.base import clock
from supervisor.fleet.data import observer
from supervisor.service.instance import Service

LASTING_S: Final = 10.0


class TemporaryFiles:
    def __init__(self) -> None:
        self._watched: Path | None = None
        self._watched_since = 0.0
        self._had_files_before_stop = False

    def has_lasting_file(self, service: Service) -> bool:
        """Return whether a file has stayed since an earlier call."""
        if self._watched is None or not self._watched.exists():
            self._watched, self._watched_since = observer.find_data_file(service), clock.now()
            return False
        return clock.now() >= self._watched_since + LASTING_S

    def note_stop(self, service: Service) -> None:
        self._had_files_before_stop = observer.find_data_file(service) is not None

    def has_cleaned_up(self, service: Service) -> bool:
        """Return whether a service that has just exited has deleted its last file meanwhile."""
        had_files, self._had_files_before_stop = self._had_files_before_stop, False
        return had_files and observer.find_data_file(service) is None
