"""The checks that `stead status` shows for a project, and the verdict that follows from them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from enum import StrEnum
from typing import Final

from msgspec import Struct

from supervisor.model.verdict import Level


class CheckKind(StrEnum):
    """What a check examines. A failure can explain only those of the same or a later kind."""

    RETURNED_HOST = "returned host"
    DATA_HOST = "data host"
    HOST = "host"
    DISK = "disk"
    MEMORY = "memory"
    TUNNEL = "tunnel"
    DATABASE = "database"
    PROXY = "proxy"
    PORT = "port"
    RELEASE = "release"
    APPLICATION = "application"
    RESPONSES = "responses"
    SITE = "site"
    ACCESS = "access"  # The password or the address list can be bypassed.
    JOB = "job"
    SERVICE = "service"  # A service that serves, but has another problem.
    BACKUP = "backup"
    ARCHIVE = "archive"  # The archiver, which copies the backups and PostgreSQL's log.
    COPY = "copy"  # Whether the data exists anywhere but on its host.
    CERTIFICATE = "certificate"
    FORMER_HOST = "former host"
    UNCLASSIFIED = "unclassified"
    OTHER = "other"


RANKS: Final[Mapping[str, int]] = {kind: rank for rank, kind in enumerate(CheckKind)}
VISITOR_EFFECTS: Final = frozenset({CheckKind.RESPONSES, CheckKind.SITE})
VERDICTS: Final = {
    Level.FAILED: "needs attention",
    Level.AT_RISK: "at risk",
    Level.UNVERIFIED: "unverified",
    Level.PASSED: "healthy",
}


class Check(Struct, frozen=True, kw_only=True):
    """What one check saw, and what to do about it."""

    kind: str  # A `CheckKind`, or a kind of a later version.
    result: Level = Level.FAILED
    subject: str = ""  # What was examined, such as a service, a domain or a port.
    host: str = ""  # The login of the affected host, or "" if all hosts are affected.
    saw: str
    advice: str = ""
    command: str = ""
    since: float = 0.0  # The Unix time at which the problem began, or 0 if that is unknown.
    symptoms: tuple[Check, ...] = ()  # The failures that this one explains.

    @property
    def rank(self) -> int:
        return RANKS.get(self.kind, len(RANKS))

    @property
    def remedy(self) -> str:
        return ": ".join(filter(None, (self.advice, self.command)))

    @property
    def summary(self) -> str:
        return f"{self.saw}; next: {self.remedy}" if self.remedy else self.saw


def judge_project(checks: Sequence[Check]) -> Level:
    """Return the worst result. A project for which nothing was checked is unverified."""
    return min((check.result for check in checks), key=list(Level).index, default=Level.UNVERIFIED)
