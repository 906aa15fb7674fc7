"""Report the progress of `stead apply` by the lines of its plan."""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Final

from stead.plan.lines import PlanLine
from steadlib.cli.console import say
from steadlib.errors import SteadError
from supervisor.base import clock

SLOW_S: Final = 2.0  # The end of work that takes this long is worth a message.


class ProgressLog:
    """The lines that a command has carried out. A later error lists them."""

    def __init__(self) -> None:
        self._done: list[str] = []

    @contextmanager
    def running(self, line: PlanLine) -> Iterator[None]:
        started_s = clock.now()
        try:
            yield
        except SteadError as error:
            error.data |= {"done": self._done, "failed": str(line)}
            advice = "repeat the command to resume"
            error.next = f"{error.next}; then {advice}" if error.next else advice
            raise
        self._done.append(str(line))
        if (duration_s := clock.now() - started_s) >= SLOW_S:
            say(f"{line.title}: done in {duration_s:.0f} s")
