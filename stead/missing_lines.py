"""Refuse a fleet or project file that leaves open a choice which only its author can make.

Stead takes the safe default wherever it can. If the default would break a service or lose data,
a rule returns the line that the file lacks. One refusal then names the lines of all rules, so that
one edit is enough.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence

from msgspec import Struct, to_builtins

from steadlib.errors import ConflictError, ErrorCode


class MissingLine(Struct, frozen=True, kw_only=True):
    """A line that a file needs before it can be applied."""

    table: str = ""  # For example, `service.shop`. It is empty for the top level.
    line: str  # Valid TOML, such as `separate-data = true`, or "" if only the alternative helps.
    condition: str = ""  # A clause that says when the line is right, if it gives up safety.
    reason: str  # A clause that names its subject and says what would go wrong.
    alternative: str = ""  # What to do if the line is not what the user wants.

    def describe_remedy(self) -> str:
        if not self.line:
            return self.alternative
        remedy = f"add {self.line}"
        if self.table:
            remedy += f" to [{self.table}]"
        if self.condition:
            remedy += f" if {self.condition}"
        return f"{remedy} (or {self.alternative})" if self.alternative else remedy


def refuse_missing_lines(source: str, missing_lines: Iterable[MissingLine]) -> None:
    """Raise one error that names all of the lines, if there are any."""
    if lines := list(missing_lines):
        raise build_lines_error(source, lines)


def build_lines_error(source: str, lines: Sequence[MissingLine]) -> ConflictError:
    reasons = "; ".join(line.reason for line in lines)
    return ConflictError(
        source,
        f"needs a decision: {reasons}",
        next="; ".join(line.describe_remedy() for line in lines),
        error_code=ErrorCode.MISSING_LINES,
        lines=to_builtins(lines),
    )
