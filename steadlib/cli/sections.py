"""Helpers for declaring options in tables that group them into --help sections."""

from __future__ import annotations

from collections.abc import Callable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, Final

import click

from steadlib.cli import declare
from steadlib.cli.declare import Seconds
from steadlib.errors import FormatError
from steadlib.limits import DURATION_MAX_S

if TYPE_CHECKING:
    type OptionSpec = tuple[tuple[str, ...], Mapping[str, Any]]


class RequestSeconds(Seconds):
    """A duration that fits into a request to the supervisor."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        seconds = super().convert(value, param, ctx)
        if not seconds <= DURATION_MAX_S:  # This form also refuses NaN.
            raise FormatError(
                param.opts[0] if param else "duration",
                f"{value} is not between {self.min:g} and {DURATION_MAX_S:,} seconds",
                next=f"use a duration of at most {DURATION_MAX_S // 86_400}d",
            )
        return seconds


COMMON_SECTION: Final = "Common options"
OTHER_SECTION: Final = "Other options"  # This section is shown last.
SECONDS: Final = {"type": RequestSeconds(min=0), "metavar": "SECONDS"}


def option[F: Callable[..., Any]](section: str, *names: str, **settings: Any) -> Callable[[F], F]:
    return click.option(*names, cls=declare.SectionOption, section=section, **settings)


def option_spec(*names: str, **settings: Any) -> OptionSpec:
    """Define an option for a table, using the same arguments as `click.option`."""
    return names, settings


def get_parameter_names(table: Mapping[str, Sequence[OptionSpec]]) -> frozenset[str]:
    """Return the parameter names under which a command receives a table's options."""
    return frozenset(str(click.Option(names).name) for rows in table.values() for names, _ in rows)


def with_options[F: Callable[..., Any]](
    table: Mapping[str, Sequence[OptionSpec]], **defaults: Any
) -> Callable[[F], F]:
    """Return a decorator that adds all options of a table to a command.

    `table` maps section titles to rows. `defaults` are option settings that a row can override.
    """

    def decorate(command: F) -> F:
        # Click lists the options in the reverse order of their decorators.
        for section, rows in reversed(list(table.items())):
            for names, settings in reversed(rows):
                command = option(section, *names, **{**defaults, **settings})(command)
        return command

    return decorate


def seconds_option[F: Callable[..., Any]](
    name: str,
    field: str,
    help_text: str,
    *,
    minimum: float = 0,
    default: float | None = None,
    is_local: bool = False,
) -> Callable[[F], F]:
    """Return a decorator that adds an option for a duration in seconds.

    If `is_local` is true, the command itself waits, so the limit for requests does not apply.
    """
    seconds_type = Seconds if is_local else RequestSeconds
    return option(
        OTHER_SECTION,
        name,
        field,
        type=seconds_type(min=minimum),
        default=default,
        metavar="SECONDS",
        help=help_text,
    )
