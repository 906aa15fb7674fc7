"""The interface of host parts, the supervisor's long-running components.

A part runs for the lifetime of the supervisor. It may publish *facts*, which are records about this
host, to the ring. To add a part, subclass HostPart in a new module and register the class in
supervisor/api/parts.py.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable, Iterator, Mapping


class HostPart:
    """The base class of host parts. Subclasses override only the methods that they need."""

    name = ""  # The name of the part's task.

    async def run(self) -> None:
        """Do the part's work until cancelled.

        This is called once the supervisor has adopted the services that were already running. After
        an unexpected error, the error is written to the journal and this method is called again.
        """

    def facts(self) -> Mapping[str, bytes]:
        """Return the facts that this part publishes to the ring, keyed by name."""
        return {}

    async def close(self) -> None:
        """Clean up after all services have stopped and before the host leaves the ring."""


class FunctionPart(HostPart):
    """A part that runs a single coroutine function."""

    def __init__(self, name: str, run: Callable[[], Awaitable[None]]) -> None:
        self.name = name
        self._run = run

    async def run(self) -> None:
        await self._run()


class HostParts:
    """The parts of a host in the order in which they start, with a lookup by class."""

    def __init__(self) -> None:
        self._parts: list[HostPart] = []

    def extend(self, parts: Iterable[HostPart]) -> None:
        """Add the parts one by one, so that the creation of each can look up the earlier ones."""
        for part in parts:
            self._parts.append(part)

    def __iter__(self) -> Iterator[HostPart]:
        return iter(self._parts)

    def __getitem__[Part: HostPart](self, part_type: type[Part]) -> Part:
        """Return the first part of this class. Raise KeyError if the host has none."""
        for part in self._parts:
            if isinstance(part, part_type):
                return part
        raise KeyError(part_type.__name__)
