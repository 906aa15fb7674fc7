"""Track the lineage of a project's data.

Each restore, and each move of the data to another host, starts a new generation, much as a recovery
starts a new timeline in PostgreSQL. The project record names the current generation, and each
backup names the generation of the data that it contains. Data that has never been restored or
moved, and everything that older versions of Stead wrote, is generation 0.
"""

from __future__ import annotations

from collections.abc import Sequence

from msgspec import Struct

from supervisor.fleet.core.project_record import Record


class LastDeployment(Struct, frozen=True):
    """The hosts and the generation that the user's machine saw last, and its first backup."""

    logins: Sequence[str] = ()
    generation: int = 0
    base_backup: str = ""

    @classmethod
    def from_record(cls, record: Record) -> LastDeployment:
        logins = [member.login for member in record.hosts.values()]
        return cls(logins, record.generation, record.restore.backup if record.restore else "")
