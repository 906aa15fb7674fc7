"""Expose the command index to click as a tree of groups.

A command or group is identified by its path, such as `svc load` or `svc`. The root group's path is
empty. `VERBS` maps the path of each command to its index entry.
"""

from typing import Any, Final

import click

from stead.cli import index
from stead.cli.groups import EPILOG, GROUPS, OVERVIEW
from stead.cli.index import VERBS
from stead.cli.suggestions import suggest_command
from steadlib.cli.declare import Section

HELP_OPTIONS: Final = ["-h", "--help"]
FULL_HELP: Final = "stead.full_help"  # With this key in the context, the root lists every command.
ON_HELP: Final = (
    "Run the command on a remote supervisor: a host name, `all`, or https://HOST:9631. "
    "Requires STEAD_SUP_TOKEN, except for diagnostic commands in a project's directory."
)
ENV_HELP: Final = "Run the command for this environment, or for the fleet in FILE or FILE:NAME."


class OutputClosedError(Exception):
    """A BrokenPipeError on its way past click, which would turn it into exit code 1."""


class LazyGroup(click.Group):
    """A group that imports a command only when it is chosen."""

    def __init__(self, path: str) -> None:
        name = path.rpartition(" ")[2] or "stead"
        super().__init__(
            name,
            help=GROUPS[path].summary,
            no_args_is_help=True,
            context_settings={"help_option_names": HELP_OPTIONS},
        )
        self._path = path
        self._children: dict[str, str] = {}  # The path of each child, by its last word.
        for child in (*VERBS, *GROUPS):
            parent, _, word = child.rpartition(" ")
            if child and parent == path:
                self._children[word] = child

    def parse_args(self, ctx: click.Context, args: list[str]) -> list[str]:
        try:
            return super().parse_args(ctx, args)  # This prints --help and --version.
        except BrokenPipeError as error:
            raise OutputClosedError from error

    def invoke(self, ctx: click.Context) -> Any:
        try:
            return super().invoke(ctx)
        except BrokenPipeError as error:
            raise OutputClosedError from error

    def list_commands(self, ctx: click.Context) -> list[str]:
        return sorted(word for word, path in self._children.items() if is_listed(path))

    def get_command(self, ctx: click.Context, cmd_name: str) -> click.Command | None:
        path = self._children.get(cmd_name)
        if path is None:
            return None
        if path in GROUPS:
            return LazyGroup(path)
        # Only a command with a scope ("host" or "ring") can run on a remote supervisor.
        if ctx.find_root().params.get("on") and "scope" not in VERBS[path]:
            raise click.UsageError(
                f"`stead {path}` only runs locally and does not support --on", ctx
            )
        return index.load(path)

    def resolve_command(
        self, ctx: click.Context, args: list[str]
    ) -> tuple[str | None, click.Command | None, list[str]]:
        if args and args[0] not in self._children and not args[0].startswith("-"):
            raise click.UsageError(
                f"no such command: {args[0]}{suggest_command(self._path, args)}", ctx
            )
        return super().resolve_command(ctx, args)

    def format_options(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        if self._path or ctx.meta.get(FULL_HELP):
            super().format_options(ctx, formatter)
            return
        width = max(len(name) for summaries in OVERVIEW.values() for name in summaries)
        for heading, summaries in OVERVIEW.items():
            with formatter.section(heading):
                formatter.write_dl([(name.ljust(width), text) for name, text in summaries.items()])
        formatter.write_paragraph()
        formatter.write_text(EPILOG)

    def format_commands(self, ctx: click.Context, formatter: click.HelpFormatter) -> None:
        words = self.list_commands(ctx)
        width = max(map(len, words))
        for section in (*Section, None):
            paths = {
                word: self._children[word]
                for word in words
                if get_section(self._children[word]) == section
            }
            if paths:
                with formatter.section(section or "Commands"):
                    formatter.write_dl(
                        [(word.ljust(width), get_summary(path)) for word, path in paths.items()]
                    )


def is_listed(path: str) -> bool:
    """Return whether the help of the parent group shows this command or group."""
    return path in GROUPS or not VERBS[path].get("hidden")


def get_section(path: str) -> Section | None:
    return GROUPS[path].section if path in GROUPS else VERBS[path].get("section")


def get_summary(path: str) -> str:
    return GROUPS[path].summary if path in GROUPS else VERBS[path]["summary"]


def print_version(ctx: click.Context, _: click.Parameter, is_requested: bool) -> None:
    if is_requested and not ctx.resilient_parsing:
        from steadlib.about import describe_version  # Other commands do not need hashlib.

        click.echo(describe_version())
        ctx.exit()


def command_tree() -> click.Group:
    """Return the root group with its options."""
    root = LazyGroup("")
    root.params.append(click.Option(["--on"], metavar="HOST", help=ON_HELP))
    # main.py moves this option to the command before the tree sees it.
    root.params.append(click.Option(["--env"], metavar="NAME", help=ENV_HELP, expose_value=False))
    return click.option(
        "--version",
        is_flag=True,
        is_eager=True,
        expose_value=False,
        callback=print_version,
        help="Show the version and the build ID, and exit.",
    )(root)
