"""Write the lines of a fleet's plan for a person. `--json` has their complete fields.

    + configure shop.default: port = 8080
    ~ configure db.default on db1: version 3 differs
        pool: 10 → 20
        password = (secret)

A configuration stores a secret as a reference to its value, which the user has not written, and so
never sees.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import chain
from typing import Final

from msgspec.structs import replace

from hart.config.secret_reference import KEY, RING
from hart.runtime.resource_limits import LIMITS, format_exact_amount
from stead.plan.lines import RISK_ACTION, PlanLine
from steadlib.cli.console import (
    format_config_value,
    format_value,
    get_output_width,
    hint_rewriters,
    show_lines,
)
from steadlib.cli.text_layout import display_width, wrap
from steadlib.listing import summarize_names
from supervisor.client.login_name import get_login_name
from supervisor.model.messages.config_view import KeyChange

ADDING_ACTIONS: Final = ("add", "build", "set up", "start", "store", "upload")
SECRET: Final = "(secret)"  # noqa: S105  This is shown in place of a value.
INDENT: Final = " " * 4
PIPED_WIDTH: Final = 100  # A CI log has no width of its own.


def add_environment(line: PlanLine) -> PlanLine:
    """Return a line whose suggested commands repeat `--env`. The user's values stay as they are."""
    rewrite = hint_rewriters.messages
    return replace(
        line,
        shown_subject=rewrite(line.shown_subject),
        reason=rewrite(line.reason),
        shown_reason=line.shown_reason and rewrite(line.shown_reason),
        advice=rewrite(line.advice),
    )


def build_json_rows(lines: Sequence[PlanLine]) -> list[dict[str, object]]:
    return [add_environment(line).to_json_row() for line in lines]


def show_plan_lines(lines: Sequence[PlanLine]) -> None:
    width = get_output_width()
    for line in map(add_environment, lines):
        headline = format_value(describe_line(line))
        changes = list(map(format_value, describe_changes(line)))
        if line.action == RISK_ACTION and line.advice:
            changes.append(format_value(f"instead, {line.advice}"))
        one_line = f"{headline}: {', '.join(changes)}"
        has_only_values = line.is_new and changes and not line.shown_reason
        if has_only_values and display_width(one_line) <= (width or PIPED_WIDTH):
            show_lines([one_line])
            continue
        show_lines([headline] if width is None else wrap(headline, width, hang=INDENT))
        show_lines(INDENT + change for change in changes)


def describe_line(line: PlanLine) -> str:
    symbol = "+" if line.action in ADDING_ACTIONS or line.is_new else "~"
    if line.action == RISK_ACTION:
        symbol = "!"
    elif line.is_removal:
        symbol = "-"
    place = f" on {summarize_names(line.hosts)}" if line.hosts else ""
    details = [line.reason if line.shown_reason is None else line.shown_reason]
    if line.is_new and line.changes and all(map(is_reference, line.changes)):
        details.append("only secrets")
    if line.undoes and (line.undoes_manual_change or line.undoes != get_login_name()):
        verb = "overwrites the change" if line.undoes_manual_change else "last applied"
        details.append(f"{verb} by {line.undoes}")
    headline, explanation = f"{symbol} {line.title}{place}", "; ".join(filter(None, details))
    return f"{headline}: {explanation}" if explanation else headline


def describe_changes(line: PlanLine) -> Iterator[str]:
    """Yield a line for each key. A key that becomes a secret, or stops being one, has only one."""
    values: dict[str, list[str]] = {}  # The old and the new value, or "" if it is not set.
    for change in chain.from_iterable(map(split_table, line.changes)):
        is_secret = is_reference(change)
        if is_secret and line.is_new:
            continue  # The lines that store the secrets already name this group.
        key = change.key.removesuffix(f".{KEY}") if is_secret else change.key
        shown = values.setdefault(key, ["", ""])
        for side, value in enumerate((change.before, change.after)):
            if value is not None:
                shown[side] = SECRET if is_secret else format_setting(key, value)
    for key, (before, after) in values.items():
        yield f"{key}: {before} → {after or '(none)'}" if before else f"{key} = {after}"


def split_table(change: KeyChange) -> list[KeyChange]:
    """Return the changes of a table's keys, or else the change itself."""
    before, after = (
        value if isinstance(value, dict) else {} for value in (change.before, change.after)
    )
    are_tables = all(isinstance(value, dict | None) for value in (change.before, change.after))
    if not are_tables or not (before or after):
        return [change]
    return [
        KeyChange(f"{change.key}.{key}", before.get(key), after.get(key))
        for key in sorted({*before, *after})
        if before.get(key) != after.get(key)
    ]


def format_setting(key: str, value: object) -> str:
    table, _, name = key.partition(".")
    if table == "limits" and name in LIMITS and isinstance(value, float):
        return format_exact_amount(name, value)
    return format_config_value(value)


def is_reference(change: KeyChange) -> bool:
    values = [value for value in (change.before, change.after) if value is not None]
    are_in_ring = all(isinstance(value, str) and value.startswith(f"{RING}:") for value in values)
    return change.key.endswith(f".{KEY}") and are_in_ring
