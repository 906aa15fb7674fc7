"""The click command for a declared one."""

from __future__ import annotations

from collections.abc import Callable, Sequence
from typing import TYPE_CHECKING, Any, assert_never

import click

from hart.cli.invocation import Invocation
from hart.cli.parameter import Parameter
from hart.cli.value_types import BinaryFile, Choice, IntRange, PathType, Seconds, Text, seconds_in

if TYPE_CHECKING:
    from hart.cli.value_types import ValueType


def click_command(
    name: str,
    function: Callable[..., Any],
    parameters: Sequence[Parameter],
    *,
    help: str | None = None,  # noqa: A002  as in click
    last_section: str | None = None,
    passes_on: bool = False,
    usage_exit_code: int | None = None,
) -> click.Command:
    """`last_section`: the help has the options in sections; this one comes last, with those that name none.
    `passes_on`: the first argument and all after it are for another program, also if they look like options.
    `usage_exit_code`: for a wrong command line."""

    def call(**values: Any) -> Any:
        context = click.get_current_context()
        root = context.find_root()

        def run(args: list[str]) -> int:
            return root.command.main(args, prog_name=root.info_name, standalone_mode=False) or 0

        return Invocation(context.command_path, root.params.get("on") or "", run).call(function, values)

    made = _Command(
        name,
        callback=call,
        params=[_parameter(each) for each in parameters],
        help=help or function.__doc__,
        context_settings={"ignore_unknown_options": True, "allow_interspersed_args": False} if passes_on else None,
    )
    made.last_section, made.usage_exit_code = last_section, usage_exit_code
    return made


def _parameter(parameter: Parameter) -> click.Parameter:
    settings = dict(parameter.settings)
    if "type" in settings:
        settings["type"] = _type(settings["type"])
    kind = click.Argument if not parameter.is_option else _InSection if "section" in settings else click.Option
    return kind(parameter.declared, **settings)


def _type(ours: ValueType) -> Any:
    match ours:
        case Text():
            return click.STRING
        case Choice():
            return click.Choice(ours.choices)
        case IntRange():
            return click.INT if ours.min is None and ours.max is None else click.IntRange(ours.min, ours.max)
        case Seconds():
            return _Seconds(ours.min, ours.max)
        case PathType():
            return click.Path(**vars(ours))
        case BinaryFile():
            return click.File("rb")
        case _:
            assert_never(ours)


class _Command(click.Command):
    last_section: str | None = None
    usage_exit_code: int | None = None

    def make_context(self, info_name: str | None, args: list[str], parent: click.Context | None = None, **extra: Any) -> click.Context:
        try:
            return super().make_context(info_name, args, parent, **extra)
        except click.UsageError as error:
            if self.usage_exit_code is None:
                raise
            wrong_use = type("WrongUseError", (click.UsageError,), {"exit_code": self.usage_exit_code})
            raise wrong_use(error.format_message(), error.ctx) from None

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self.last_section is None:
            super().format_options(ctx, formatter)
            return
        found: dict[str, list[tuple[str, str]]] = {}
        for parameter in self.get_params(ctx):
            if isinstance(parameter, click.Option) and (record := parameter.get_help_record(ctx)) is not None:
                found.setdefault(getattr(parameter, "section", self.last_section), []).append(record)
        for section in sorted(found, key=lambda name: name == self.last_section):
            with formatter.section(section):
                formatter.write_dl(found[section])


class _InSection(click.Option):
    """An option that belongs to a section of the help."""

    def __init__(self, *args: Any, section: str, **kwargs: Any) -> None:
        super().__init__(*args, **kwargs)
        self.section = section

    def get_help_extra(self, ctx: click.Context) -> click.types.OptionHelpExtra:
        """Omit the range of a number, which is obvious or in the help text."""
        extra = super().get_help_extra(ctx)
        extra.pop("range", None)
        return extra


class _Seconds(click.FloatRange):
    def convert(self, value: Any, param: click.Parameter | None, ctx: click.Context | None) -> Any:
        try:
            seconds = seconds_in(value)
        except ValueError:
            self.fail(f"{value!r} is not a number of seconds, nor a duration such as 90s, 5m or 1h30m", param, ctx)
        return super().convert(seconds, param, ctx)
