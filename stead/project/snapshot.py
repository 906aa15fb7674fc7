"""Keep what a command has read from its hosts, until something may have changed it.

A host's snapshot holds its replies to a list of queries, which were all read in one round trip. An
operation on any host clears all snapshots, because changes spread through the ring, unless this
module knows that it has a narrower effect. A loop that waits for a change must clear them too.
"""

from __future__ import annotations

from collections.abc import Iterable, Mapping
from typing import Any, Final

from stead.hosts.operations import (
    Forward,
    ImportKey,
    InstallFiles,
    InstallRelease,
    MarkSent,
    Prune,
    ReadFile,
    ReadSnapshot,
    StartSupervisor,
    WriteFile,
    WritePatched,
)
from stead.hosts.protocol import Operation, Response, pack_frame
from stead.project.agent_protocol import operations
from stead.project.agent_protocol.database_operations import (
    DescribePostgresql,
    FindSqliteFile,
    GetDatabaseUsage,
)
from supervisor.model.messages.service_status import GetStatus

# Hosts change by themselves during a build, a large upload or a prompt.
AGE_MAX_S: Final = 10.0
PACKAGE_QUERIES: Final = (operations.GetInventory, operations.DescribePackage, DescribePostgresql)
# These operations outdate only the listed kinds of replies, and only those of their own host.
NARROW_EFFECTS: Final[Mapping[type, tuple[type, ...]]] = {
    **dict.fromkeys(PACKAGE_QUERIES, ()),
    FindSqliteFile: (),
    GetDatabaseUsage: (),
    operations.FindUnsavedData: (),
    operations.GetBackupStatus: (),
    operations.GetDatabasePassword: (),
    ImportKey: PACKAGE_QUERIES,
    InstallFiles: PACKAGE_QUERIES,
    InstallRelease: PACKAGE_QUERIES,
    operations.KeepPackages: (),
    MarkSent: (),
    operations.PrepareImage: (),
    operations.ProbeSite: (),
    Prune: (operations.GetInventory,),
    operations.ReadConfig: (),
    ReadFile: (),
    ReadSnapshot: (),
    operations.SaveRecord: (operations.ReadRecord, operations.ListClaims),
    StartSupervisor: (),  # Its caller clears the snapshots if it had an effect.
    operations.SurveyCopy: (),
    WriteFile: (operations.GetInventory, ReadFile),
    WritePatched: PACKAGE_QUERIES,
}


class Snapshots:
    """The snapshots of a command's hosts. Several threads can use them at once."""

    def __init__(self) -> None:
        self._replies: dict[tuple[str, type, bytes], tuple[Response, float]] = {}
        self._known_queries: set[bytes] = set()

    def store(
        self, host_id: str, replies: Iterable[tuple[Operation[Any], Response | None]], now_s: float
    ) -> None:
        """Add replies to a host's snapshot. None stands for a query that has failed."""
        for query, reply in replies:
            self._known_queries.add(encoded := pack_frame(query))
            if reply is not None:
                self._replies[host_id, type(query), encoded] = reply, now_s

    def find(self, host_id: str, query: Operation[Any], now_s: float) -> Response | None:
        if not self._replies:
            return None
        reply, read_at = self._replies.get((host_id, type(query), pack_frame(query)), (None, now_s))
        return reply if now_s - read_at <= AGE_MAX_S else None

    def clear(self) -> None:
        self._replies.clear()

    def discard(self, host_id: str, *kinds: type) -> None:
        for key in self._replies.copy():
            if key[0] == host_id and key[1] in kinds:
                self._replies.pop(key, None)

    def discard_outdated(self, host_id: str, operation: Operation[Any]) -> None:
        """Discard the replies that an operation on a host may have outdated."""
        is_status = isinstance(operation, Forward) and operation.command == GetStatus.command_name()
        if is_status or not self._replies or pack_frame(operation) in self._known_queries:
            return
        if (kinds := NARROW_EFFECTS.get(type(operation))) is None:
            self.clear()
        else:
            self.discard(host_id, *kinds)
