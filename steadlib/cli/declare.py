"""Declare a `stead` command next to the function that implements it.

`make fix` collects the declarations into the command index and the command reference.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from enum import StrEnum
from typing import Any, Literal, Required, TypedDict, Unpack

import click

from steadlib.cli.duration import parse_duration


class Section(StrEnum):
    """A heading of `stead help --all`."""

    FLEET = "Operate a fleet"
    DEPLOY = "Operate a fleet, or one application"
    BUILD = "Build and publish"
    RUN = "Run services"


class Traits(TypedDict, total=False):
    """The metadata of a command that `stead` needs without importing its module."""

    section: Section  # Only top-level commands have a section.
    scope: Literal["host", "ring"]  # Both allow `--on HOST`, and "host" also allows `--on all`.
    needs_linux: bool
    hidden: bool
    synonyms: str  # Words that make `stead` suggest this command when typed within its group.
    top_level_synonyms: str  # Words that do the same when typed directly after `stead`.
    affects_others: bool  # If true, the command is suggested only for an obvious typo.


class IndexEntry(Traits, total=False):
    """A command in the index. `target` has the form `module:function`."""

    target: Required[str]
    summary: Required[str]


class Command(click.Command):
    """A click command with its declaration."""

    path: str
    traits: Traits
    aliases: Sequence[str]
    last_section: str | None
    usage_exit_code: int | None

    def make_context(
        self,
        info_name: str | None,
        args: list[str],
        parent: click.Context | None = None,
        **extra: Any,
    ) -> click.Context:
        try:
            return super().make_context(info_name, args, parent, **extra)
        except click.UsageError as error:
            if self.usage_exit_code is None:
                raise
            # click reads the exit code from the exception's class, so create a subclass for it.
            error_type = type(
                "CommandUsageError", (click.UsageError,), {"exit_code": self.usage_exit_code}
            )
            raise error_type(error.format_message(), error.ctx) from None

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self.last_section is None:
            super().format_options(ctx, formatter)
            return
        sections: dict[str, list[tuple[str, str]]] = {}
        for parameter in self.get_params(ctx):
            if (
                isinstance(parameter, click.Option)
                and (record := parameter.get_help_record(ctx)) is not None
            ):
                section_name = getattr(parameter, "section", self.last_section)
                sections.setdefault(section_name, []).append(record)
        # The sort is stable, so it only moves the last section to the end.
        for section in sorted(sections, key=lambda name: name == self.last_section):
            with formatter.section(section):
                formatter.write_dl(sections[section])


def command(
    path: str,
    summary: str,
    *,
    aliases: Sequence[str] = (),
    last_section: str | None = None,
    forwards_arguments: bool = False,
    usage_exit_code: int | None = None,
    **traits: Unpack[Traits],
) -> Callable[[Callable[..., Any]], Command]:
    """Declare the command `stead PATH`. The function's docstring is its help text.

    Args:
        aliases: Other paths of the command.
        last_section: Show the options in sections, and put those without a section in this one.
        forwards_arguments: Treat everything from the first argument on as arguments of another
            program.
        usage_exit_code: The exit code for an invalid command line, if it is not 2.
    """
    settings = (
        {"ignore_unknown_options": True, "allow_interspersed_args": False}
        if forwards_arguments
        else None
    )

    def decorate(function: Callable[..., Any]) -> Command:
        new_command = click.command(
            path.rpartition(" ")[2], Command, short_help=summary, context_settings=settings
        )(function)
        new_command.path = path
        new_command.traits = traits
        new_command.aliases = aliases
        new_command.last_section = last_section
        new_command.usage_exit_code = usage_exit_code
        return new_command

    return decorate


class SectionOption(click.Option):
    """An option that belongs to a section of its command's help."""

    def __init__(self, *args: Any, section: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.section = section

    def get_help_extra(self, ctx: click.Context) -> click.types.OptionHelpExtra:
        """Omit the range of a number, which is obvious or in the help text."""
        extra = super().get_help_extra(ctx)
        extra.pop("range", None)
        return extra


class Seconds(click.FloatRange):
    """A number of seconds, or a duration such as 90s, 5m or 1h30m."""

    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        duration = parse_duration(value) if isinstance(value, str) else None
        try:
            seconds = float(value) if duration is None else duration
        except ValueError:
            self.fail(
                f"{value!r} is not a number of seconds or a duration such as 90s, 5m or 1h30m",
                param,
                ctx,
            )
        return super().convert(seconds, param, ctx)
