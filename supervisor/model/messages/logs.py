"""Requests for `stead svc logs` and `stead why`, whose replies are streamed in parts."""

from msgspec import Struct

from hart.runtime.processes import PROCESS_HOOK_PREFIX
from steadlib.messages import from_plain
from supervisor.base.control.messages import OperatorRole, Request


class LogQuery(Struct, kw_only=True, frozen=True):
    """A selection of log lines. Its defaults are sent too."""

    hook: str | None = None  # None selects the output of the service itself.
    every: bool = False  # Select all streams.
    most: int | None = None  # Select only the last N lines.
    since: float | None = None  # `since` and `until` are Unix times.
    until: float | None = None
    follow: bool = False
    with_processes: bool = False  # Select the additional processes together with the main one.

    def labels(self, stream: str) -> bool:
        """Return whether the lines of a stream are shown with its name, to tell them apart."""
        return self.every or (stream.startswith(PROCESS_HOOK_PREFIX) and stream != self.hook)


class StreamedLine(Struct, array_like=True):
    at: str
    stream: str
    raw: bytes  # The whole line, including the timestamp and the newline.


class GetLogs(Request[None], tag="logs"):
    required_role = OperatorRole.VIEW
    name: str
    query: LogQuery

    @staticmethod
    def read_part(value: object) -> list[StreamedLine]:
        return from_plain(value, list[StreamedLine], thing="a part of the log")


class GetFailedOutput(Request[list[str]], tag="failed output"):
    """Return the last lines of a service's last failed start, with secrets redacted for anybody."""

    required_role = OperatorRole.VIEW
    name: str
    since: float  # A Unix time. Earlier output belongs to another failure.


class GetJournal(Request[None], tag="journal"):
    """Stream the journal, in which the supervisor records its decisions and their reasons."""

    required_role = OperatorRole.VIEW
    name: str = ""
    since: str = ""

    @staticmethod
    def read_part(value: object) -> list[bytes]:
        return from_plain(value, list[bytes], thing="a part of the journal")
