"""The interface for discovery sources, and the parser for peer addresses.

A peer is written as `HOST`, `HOST:PORT` or `[V6]:PORT`.

A source yields its addresses after every lookup and retries indefinitely, so no error is fatal. An
error is reported only when it changes. A discovered address is not trusted until the process behind
it proves that it has the ring key.
"""

from __future__ import annotations

from collections.abc import AsyncIterator, Callable, Collection, Iterable, Sequence
from ipaddress import ip_address
from typing import Final, NamedTuple, Protocol, runtime_checkable

from steadlib.errors import UsageError
from steadlib.listing import summarize_names
from supervisor.gossip.messages import Address

DEFAULT_PORT = 9638  # The same default port as in Habitat.
NAME_MAX = 253  # The maximum length of a host name (RFC 1035).
BACKOFF: Final = 0.0  # A special retry interval which means that the source retries with backoff.
_MAX_LISTED_ERRORS = 3  # The maximum number of errors that are listed individually.
_MAX_ERROR_LENGTH = 80  # The maximum length of each listed error, in characters.
LogCallback = Callable[[str], None]


class Candidate(NamedTuple):
    """A discovered host, with the decision on whether to contact it."""

    name: str
    address: Address | None
    accepted: bool
    reason: str  # The reason why the host is accepted or skipped.


class PeerSource(Protocol):
    """A source of peer addresses."""

    name: str  # The source as the user configured it, such as `--peer db-1`.
    error_reporter: ErrorReporter  # The current error of the source.

    def addresses(self) -> AsyncIterator[frozenset[Address]]:
        """Yield the current set of addresses after each lookup, indefinitely."""
        ...


@runtime_checkable
class ExplainedSource(PeerSource, Protocol):
    """A peer source that can also explain why it skips a host."""

    candidates: tuple[Candidate, ...]  # The hosts in the most recent response.

    async def query_once(self) -> bool:
        """Perform one lookup immediately and return whether it succeeded."""
        ...


@runtime_checkable
class InstanceSource(ExplainedSource, Protocol):
    """A source of cloud instances, which polls rarely once this host is in a ring."""

    async def find_not_in_service(self, addresses: Collection[Address]) -> set[Address]:
        """Return the addresses of the instances that are known not to have entered service."""
        ...


def list_accepted(candidates: Iterable[Candidate]) -> frozenset[Address]:
    return frozenset(
        candidate.address
        for candidate in candidates
        if candidate.accepted and candidate.address is not None
    )


def parse_peer(text: str) -> tuple[str, int]:
    """Parse a peer into a host name or IP address and a port.

    Raise UsageError if the text is not a valid peer address.
    """
    syntax_error = UsageError(
        f"peer {truncate(text)!r}", "must have the form HOST, HOST:PORT or [IPV6]:PORT"
    )
    stripped = text.strip()
    if stripped.startswith("["):
        host, bracket, rest = stripped[1:].partition("]")
        if not bracket or (rest and not rest.startswith(":")) or not _is_ipv6(host):
            raise syntax_error
        port = rest[1:]
    elif stripped.count(":") > 1:
        host, port = stripped, ""
        if not _is_ipv6(host):
            raise syntax_error
    else:
        host, _, port = stripped.partition(":")
        if stripped.endswith(":"):
            raise syntax_error
    if (
        not host
        or len(host) > NAME_MAX
        or not host.isprintable()
        or any(char in host for char in " /,#")
    ):
        raise syntax_error
    if port and not (port.isascii() and port.isdecimal() and 1 <= int(port) <= 65535):
        raise syntax_error
    if _is_ipv6(host) and ip_address(host).is_link_local:
        raise UsageError(
            f"peer {truncate(text)!r}",
            "is a link-local address, which cannot be shared with other members",
            next="use another address of that host",
        )
    return host, int(port) if port else DEFAULT_PORT


def _is_ipv6(host: str) -> bool:
    try:
        return ip_address(host).version == 6
    except ValueError:
        return False


def truncate(text: str) -> str:
    """Truncate the text so that it fits on one line."""
    return text if len(text) <= _MAX_ERROR_LENGTH else f"{text[: _MAX_ERROR_LENGTH - 1]}…"


def summarize_errors(errors: Sequence[str]) -> str:
    """Summarize errors by listing the first few and counting the rest.

    The summary is a single journal line regardless of the number of errors.
    """
    shown = [truncate(error) for error in errors[:_MAX_LISTED_ERRORS]]
    return summarize_names(shown, len(errors), limit=_MAX_LISTED_ERRORS, are_clauses=True)


class ErrorReporter:
    """The current error of a discovery source, which is reported whenever it changes.

    `retry_s` is the source's retry interval in seconds, or BACKOFF if the source uses backoff.
    """

    def __init__(self, log: LogCallback, recovery_message: str, retry_s: float) -> None:
        self.current_error = ""
        self._log = log
        self._recovery_message = recovery_message
        self._retry_s = retry_s

    def update(self, text: str) -> None:
        """Set the current error message. An empty string clears the error."""
        if text != self.current_error:
            retry_schedule = (
                "with backoff" if self._retry_s == BACKOFF else f"every {self._retry_s:g} s"
            )
            self._log(f"{text}; retrying {retry_schedule}" if text else self._recovery_message)
        self.current_error = text
