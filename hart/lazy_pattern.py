"""Regular expressions that are compiled when they are first used.

A short command uses few of the patterns in the modules that it loads, and compiling the others took a twentieth of its time.
"""

from __future__ import annotations

TYPE_CHECKING = False
if TYPE_CHECKING:
    import re
    from typing import Any, AnyStr


def regex(text: AnyStr, flags: int = 0) -> re.Pattern[AnyStr]:
    """As `re.compile`, for the methods and attributes of a pattern; the functions of `re` do not take it."""
    return _Pattern(text, flags)  # type: ignore[return-value]  # `cast` would import typing


class _Pattern:
    def __init__(self, text: str | bytes, flags: int) -> None:
        self._text, self._flags = text, flags

    def __getattr__(self, name: str) -> Any:
        import re

        found = getattr(re.compile(self._text, self._flags), name)
        setattr(self, name, found)  # the next time, Python finds it without this method
        return found
