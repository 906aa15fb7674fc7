"""A *row* says how to test one key of the fleet file for its effect. situations.py runs it."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass
from typing import Any, Final

REQUIRED: Final = object()  # The effect of a file without the key is that it is refused.


@dataclass(frozen=True)
class Meaningless:
    """The reason why a situation has no meaning for a key."""

    reason: str


@dataclass(frozen=True)
class Edit:
    """TOML that is merged into the file, for a mistake that needs more than the key's value."""

    text: str


# The schema test compares these two with the key's type.
A_FLAG: Final = Meaningless("a boolean names nothing")
AN_AMOUNT: Final = Meaningless("a number or a duration names nothing")


@dataclass(frozen=True, kw_only=True)
class Row:
    """The values of a key, and their effects. Each callable receives the test's stage.

    Attributes:
        key: The path in the schema, without the names that users choose.
        path: The path in the file. By default, the key is in the table of `web`.
        file: TOML that is merged into the stage's file.
        hosts: The number of hosts.
        prepare: Provides what the file names, such as packages.
        observe: Returns the effect, without asking Stead. It may experiment, for example by
            publishing a release. If it applies a file, which repairs, `undo` is meaningless.
        without: The value at `path` in a file without the key, if `path` is a table around it.
        unset: The effect without the key.
        values: Two pairs of a value and its effect.
        dangling: Values that name something that does not exist.
        undo: The ways to remove the first value's effect by hand.
    """

    key: str
    path: tuple[str, ...] = ()
    file: str = ""
    hosts: int = 1
    prepare: Callable[[Any], object] = lambda _: None
    observe: Callable[[Any], object]
    without: object = None
    unset: object
    values: Sequence[tuple[object, object]]
    dangling: Sequence[object] | Meaningless
    undo: Sequence[Callable[[Any], object]] | Meaningless

    def get_path(self) -> tuple[str, ...]:
        table, *rest = self.key.split(".")
        is_named = table in ("service", "secret", "role")
        return self.path or ((table, "web", *rest) if is_named else (table, *rest))
