"""The `stead help` command."""

import click

from stead.cli.tree import FULL_HELP
from steadlib.cli import declare
from steadlib.cli.console import show_lines
from steadlib.cli.invocation import run_nested


@declare.command("help", "Explain a command, or list all commands", hidden=True)
@click.argument("words", nargs=-1, metavar="[COMMAND]...")
@click.option("--all", "lists_all", is_flag=True, help="List all commands and global options.")
def show_help(words: tuple[str, ...], *, lists_all: bool) -> int:
    """Show the help of COMMAND, or the most important commands."""
    if words:
        return run_nested([*words, "--help"])
    root = click.get_current_context().find_root()
    root.meta[FULL_HELP] = lists_all
    show_lines([root.get_help()])
    return 0
